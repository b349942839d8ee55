package streams_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/topics"
)

// rewriting gives each client a rewrite.
type rewriting struct{ rewrite *topics.Rewrite }

func (r rewriting) InterceptConnect(_ context.Context, e *shoal.ConnectEvent) error {
	e.Rewrites = append(e.Rewrites, r.rewrite)
	return nil
}

// The users have a tenant, a mount point, both or none.
func TestAReaderGetsTheNamesThatItHasAskedFor(t *testing.T) {
	longtest.SingleIfQuick(t)
	const full = "$stream/readings/$topic=full/$last=5/"
	for _, c := range []struct{ filter, topic, gap string }{
		{"$stream/readings/old/+/heat", "old/7/heat", gapTopic},
		{full + "old/+/heat", full + "old/7/heat", full + "old/$gap/heat"},
		{full + "devices/#", full + "devices/7/heat", full + "devices/$gap"},
		{full + "devices/7/heat/#", full + "devices/7/heat", full + "devices/7/heat/$gap"},
		{full + "devices/7/heat", full + "devices/7/heat", gapTopic},
	} {
		t.Run(c.filter, func(t *testing.T) {
			on(t, func(t *testing.T, s *system) {
				rewrite, err := topics.NewRewrite("old/+/#", "devices/+/#")
				require.NoError(t, err)
				s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"#"}, MaxAge: 10 * time.Second})
				s.with(shoal.WithAuthenticator(&rules{allowed: []string{"$stream/readings/#", "devices/#", "site/devices/#"}}),
					shoal.WithHook(rewriting{rewrite}))
				s.start()
				for _, user := range []string{"", "acme", ",site", "beta,site"} {
					connect := func() *mqtttest.Client {
						p := persistent("reader" + user)
						p.UserName = packets.Some(user)
						reader := s.connect(0, packets.V5, p)
						reader.Manual = true
						return reader
					}
					s.login(0, "device"+user, user).Publish(1, "devices/7/heat", user)
					reader := connect()
					reader.Subscribe(1, c.filter)
					reader.ExpectPublish(c.topic, user)
					connect().ExpectPublish(c.topic, user)
					time.Sleep(15 * time.Second)
					require.Equal(t, c.gap, connect().NextPublish().TopicName, user)
				}
			}, single)
		})
	}
}

func TestAnOperatorHelpsAReaderWithAMountPoint(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"site/#"}})
		s.with(shoal.WithAuthenticator(&rules{allowed: []string{"$stream/readings/#", "#"}}))
		s.start()
		s.login(0, "reader", ",site").Subscribe(1, "$stream/readings/devices/#")
		x, err := s.broker(0).Explain(t.Context(), shoal.ExplainRequest{ClientID: "reader", Topic: "site/devices/1"})
		require.NoError(t, err)
		require.Equal(t, shoal.VerdictDelivered, x.Verdict, x.Summary)
		subscribe := func(filter string) error {
			return s.broker(0).SubscribeClient(t.Context(), "reader", packets.Subscription{TopicFilter: filter})
		}
		require.NoError(t, subscribe("$stream/readings/site/more/#"))
		require.ErrorContains(t, subscribe("$stream/readings/elsewhere/#"), "mount point")
	}, single)
}

func TestATopicThatIsTooLongForTheFullForm(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.publish(0, "devices/"+strings.Repeat("x", 65520), "long")
		s.publish(0, "devices/1", "short")
		for _, v := range []packets.Version{packets.V311, packets.V5} {
			c := s.connect(0, v, clean("reader"))
			c.Subscribe(1, "$stream/readings/$topic=full/#")
			require.Equal(t, "$stream/readings/$topic=full/$gap", c.NextPublish().TopicName)
			require.Equal(t, []string{"short"}, drain(c))
		}
	}, single)
}

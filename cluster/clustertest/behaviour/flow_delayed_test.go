package behaviour_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// delayedSite is a site whose nodes publish delayed messages.
type delayedSite struct {
	*site
	mu      sync.Mutex
	later   [3]*delayed.Publisher
	running sync.WaitGroup
}

func withDelays(t *testing.T, kinds []string, c delayed.Config, test func(t *testing.T, s *delayedSite)) {
	t.Helper()
	forSites(t, kinds, func(t *testing.T, start func(func(int) []shoal.Option) *site) {
		s := new(delayedSite)
		s.site = start(func(node int) []shoal.Option {
			later, err := delayed.New(c)
			require.NoError(t, err)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.later[node] = later
			return []shoal.Option{shoal.WithPublishHandler(delayed.Prefix, later.Handle)}
		})
		t.Cleanup(s.running.Wait)
		s.runAll()
		test(t, s)
	})
}

func (s *delayedSite) runAll() {
	for node, later := range s.later {
		if later != nil {
			b := s.node(node)
			s.running.Go(func() { assert.NoError(s.t, later.Run(s.t.Context(), b)) })
		}
	}
}

func (s *delayedSite) waiting(cursor string, limit int) delayed.Page {
	page, err := s.later[0].List(context.Background(), cursor, limit)
	require.NoError(s.t, err)
	return page
}

// expectAt checks that a message comes within a second after a time.
func expectAt(c *mqtttest.Client, at time.Time, topic, payload string) *packets.Publish {
	c.T.Helper()
	c.Timeout = time.Until(at) + time.Second
	p := c.ExpectPublish(topic, payload)
	require.False(c.T, time.Now().Before(at), "%s has come early", payload)
	return p
}

func TestDelayedMessagesComeOnTimeAfterARestart(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	withDelays(t, []string{alone, inLog, sharedStore}, delayed.Config{}, func(t *testing.T, s *delayedSite) {
		sub, pub := s.client(0, "sub", "u"), s.client(1, "pub", "u")
		sub.Subscribe(2, "#", "$delayed/#")
		began := time.Now()
		late := &packets.Publish{TopicName: "$delayed/60/a/b", Payload: []byte("late"), QoS: 2, Retain: true}
		late.Properties.UserProperties = []packets.UserProperty{{Key: "k", Value: "v"}}
		require.Equal(t, packets.Success, pub.PublishWith(late))
		for i := range 300 {
			require.Equal(t, packets.Success, pub.Publish(1, "$delayed/3/a", fmt.Sprint(i)))
		}
		require.NoError(t, s.node(2).Publish(t.Context(),
			shoal.Message{TopicName: "$delayed/61/a", Payload: []byte("of the program"), QoS: 1}))
		sent := time.Now()
		require.False(t, sub.ExpectPublish("a", "0").Dup)
		require.GreaterOrEqual(t, time.Since(began), 3*time.Second)
		for i := 1; i < 300; i++ {
			sub.ExpectPublish("a", fmt.Sprint(i))
		}
		require.Less(t, time.Since(sent), 4*time.Second)
		sub.ExpectNoMessage(time.Second)
		sub.Disconnect()

		s.restart()
		s.runAll()
		sub = s.client(2, "sub", "u")
		got := expectAt(sub, began.Add(time.Minute), "a/b", "late")
		require.Equal(t, late.Properties.UserProperties, got.Properties.UserProperties)
		require.EqualValues(t, 2, got.QoS)
		expectAt(sub, sent.Add(61*time.Second-100*time.Millisecond), "a", "of the program")
		sub.ExpectNoMessage(5 * time.Second)
		require.Zero(t, s.waiting("", 1).Total)
		retained, err := s.node(0).Retained("#")
		require.NoError(t, err)
		require.Len(t, retained, 1)
	})
}

func TestDelayedMessagesSurviveTheLossOfEachNode(t *testing.T) {
	withDelays(t, []string{inLog}, delayed.Config{}, func(t *testing.T, s *delayedSite) {
		for lost := range 3 {
			sub := s.client((lost+1)%3, "sub", "u")
			sub.Subscribe(1, "a")
			due := time.Now().Add(30 * time.Second)
			require.Equal(t, packets.Success, s.client(lost, "pub", "u").Publish(1, "$delayed/30/a", "m"))
			s.cluster.Kill(lost)
			expectAt(sub, due, "a", "m")
			s.cluster.StartAgain(lost)
			s.cluster.AwaitServing(lost)
			later := s.later[lost]
			b := s.node(lost)
			s.running.Go(func() { assert.NoError(t, later.Run(t.Context(), b)) })
			sub.ExpectNoMessage(3 * time.Second)
			sub.Disconnect()
		}
	})
}

func TestDelayedMessagesAreReplacedAndCancelled(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	withDelays(t, []string{alone, inLog}, delayed.Config{}, func(t *testing.T, s *delayedSite) {
		sub, pub, other := s.client(0, "sub", "u"), s.client(1, "pub", "u"), s.client(2, "other", "u")
		sub.Subscribe(1, "a")
		began := time.Now()
		for _, m := range [][2]string{
			{"5:door", "replaced"},
			{"20:door", "door"},
			{"6:light", "cancelled"},
			{"cancel:light", ""},
			{"cancel:none", ""},
			{"7", "cancelled by an operator"},
			{"10:window", "window"},
		} {
			require.Equal(t, packets.Success, pub.Publish(1, "$delayed/"+m[0]+"/a", m[1]))
		}
		require.Equal(t, packets.Success, other.Publish(1, "$delayed/cancel:window/a", ""))
		first := s.waiting("", 2)
		require.Equal(t, 3, first.Total)
		require.Equal(t, "window", first.Messages[1].Key)
		require.Equal(t, "pub", first.Messages[1].Message.Publisher)
		rest := s.waiting(first.Next, 2)
		require.Len(t, rest.Messages, 1)
		require.Empty(t, rest.Next)
		for _, want := range []bool{true, false} {
			found, err := s.later[0].Cancel(t.Context(), first.Messages[0].ID)
			require.NoError(t, err)
			require.Equal(t, want, found)
		}
		expectAt(sub, began.Add(10*time.Second), "a", "window")
		expectAt(sub, began.Add(20*time.Second), "a", "door")
		sub.ExpectNoMessage(time.Minute)
	})
}

func TestDelayedMessagesThatAreRefused(t *testing.T) {
	limits := delayed.Config{MaxMessages: 2, MaxBytes: 1000, MaxDelay: time.Hour}
	withDelays(t, []string{alone}, limits, func(t *testing.T, s *delayedSite) {
		pub, all := s.client(0, "pub", "u@acme"), s.client(0, "all", "u")
		all.Subscribe(1, "#")
		for _, rest := range []string{
			"", "/", "/5", "/5/", "//a", "/x/a", "/-1/a", "/1.5/a", "/3601/a", "/99999999999999999999/a",
			"/5:/a", "/cancel/a", "/5/$delayed/5/a", "/5:" + strings.Repeat("k", 257) + "/a",
		} {
			require.Equal(t, packets.TopicNameInvalid, pub.Publish(1, "$delayed"+rest, "m"), rest)
		}
		for _, topic := range []string{"secret", "$SYS/a", "$other/a"} {
			require.Equal(t, packets.NotAuthorized, pub.Publish(2, "$delayed/5/"+topic, "m"), topic)
		}
		require.Equal(t, packets.QuotaExceeded, pub.Publish(1, "$delayed/5/a", strings.Repeat("m", 1000)))
		due := time.Now().Add(5 * time.Second)
		for _, argument := range []string{"5", "6:k", "6:k"} {
			require.Equal(t, packets.Success, pub.Publish(1, "$delayed/"+argument+"/a", argument))
		}
		require.Equal(t, packets.QuotaExceeded, pub.Publish(1, "$delayed/5/a", "m"))
		old := s.login(0, packets.V311, "old", "u", nil)
		old.PublishAsync(&packets.Publish{TopicName: "$delayed/5/a", QoS: 1})
		old.ExpectClosed()

		expectAt(all, due, "acme/a", "5")
		expectAt(all, due.Add(time.Second), "acme/a", "6:k")
		all.ExpectNoMessage(time.Second)
		require.Equal(t, packets.Success, pub.Publish(1, "$delayed/0/a", "now"))
		expectAt(all, time.Now(), "acme/a", "now")
	})
}

func TestDelayedMessageOfQoS2ThatIsSentAgainComesOnce(t *testing.T) {
	withDelays(t, []string{alone, inLog}, delayed.Config{}, func(_ *testing.T, s *delayedSite) {
		sub := s.client(0, "sub", "u")
		sub.Subscribe(2, "a")
		for node := range 2 {
			pub := s.client(node, "pub", "u")
			pub.Send(&packets.Publish{
				TopicName: "$delayed/3/a", Payload: []byte("m"), QoS: 2, PacketID: 1, Dup: node > 0,
			})
			pub.Expect(packets.TypePubRec)
			pub.Close()
		}
		sub.ExpectPublish("a", "m")
		sub.ExpectNoMessage(10 * time.Second)
	})
}

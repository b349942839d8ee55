package behaviour_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/packets"
)

// explains requires the verdict and the cause, separated by a space, and words of the summary.
func (w *operated) explains(r shoal.ExplainRequest, want string, words ...string) shoal.Explanation {
	w.t.Helper()
	x, err := w.node(0).Explain(w.t.Context(), r)
	require.NoError(w.t, err)
	require.Equal(w.t, want, strings.TrimSpace(string(x.Verdict)+" "+string(x.Cause)), x.Findings)
	for _, word := range words {
		require.Contains(w.t, x.Summary, word)
	}
	return x
}

func to(clientID, topic string) shoal.ExplainRequest {
	return shoal.ExplainRequest{ClientID: clientID, Topic: topic}
}

func TestExplainSubscriptions(t *testing.T) {
	everywhere(t, withRules(), func(t *testing.T, w *operated) {
		w.explains(to("nobody", "t"), "not_delivered no_session")
		require.NoError(t, w.node(0).Ban(t.Context(), shoal.Ban{ClientID: "nobody", Reason: "spam"}))
		w.explains(to("nobody", "t"), "not_delivered banned", "spam")
		c := w.connect(1, "c")
		w.explains(to("c", "t"), "not_delivered no_matching_filter", "no subscriptions")
		c.Subscribe(1, "plant/+/temperature", "office/#", "+/status")
		x := w.explains(to("c", "office/door"), "delivered")
		require.Equal(t, w.name(1), x.Client.Node)
		require.Equal(t, "office/#", x.Matching[0].TopicFilter)
		for topic, want := range map[string][2]string{
			"plant/7/temprature":    {"plant/+/temperature", `"temperature" in the filter`},
			"Office/a/b/c":          {"office/#", "upper and lower case"},
			"/office/door":          {"office/#", "starts with a slash"},
			"plant/7/temperature/x": {"plant/+/temperature", "3 levels, and the topic 4"},
			"$own/status":           {"+/status", `starts with "$"`},
		} {
			x := w.explains(to("c", topic), "not_delivered no_matching_filter", want[1])
			require.Equal(t, want[0], x.Nearest)
		}

		w.explains(to("c", "secret/a"), "not_delivered subscribe_denied", "rule 7")
		c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
			{TopicFilter: "secret/#"}, {TopicFilter: "echo", NoLocal: true},
		}})
		w.explains(to("c", "secret/a"), "not_delivered subscribe_denied", "rule 7", `"secret/#" was refused`)
		w.connect(1, "picky", user("picky")).Subscribe(1, "a/#")
		w.explains(to("picky", "a/hidden"), "not_delivered subscribe_denied")
		w.explains(to("picky", "a/open"), "delivered")
		w.connect(1, "mounted", user("tenant")).Subscribe(1, "t")
		w.explains(to("mounted", "t"), "not_delivered subscribe_denied", `"acme/"`)
		w.explains(to("mounted", "acme/t"), "delivered")

		w.connect(2, "publisher")
		from := func(publisher, topic string) shoal.ExplainRequest {
			return shoal.ExplainRequest{ClientID: "c", Topic: topic, Publisher: publisher}
		}
		w.explains(from("c", "echo"), "not_delivered no_local")
		w.explains(from("publisher", "echo"), "delivered", "QoS 0")
		w.explains(from("unknown", "echo"), "maybe publish_denied", "not checked", "trace", "log")
		w.explains(from("publisher", "secret/status"), "not_delivered publish_denied", "rule 7")

		c.Subscribe(1, "$share/g/jobs")
		w.explains(to("c", "jobs"), "delivered")
		w.connect(2, "member").Subscribe(1, "$share/g/jobs")
		w.explains(to("c", "jobs"), "maybe other_member")
		c.Disconnect()
		w.explains(to("c", "jobs"), "not_delivered other_member")
		w.explains(to("c", "office/door"), "queued offline")
		w.explains(to("c", "echo"), "not_delivered offline", "QoS 0")
		w.fail(1)
		w.explains(to("c", "office/door"), "queued offline")
		w.explains(to("c", "ofice/door"), "not_delivered no_matching_filter", `"office/#"`)
	})
}

func TestExplainWithoutAuthorizer(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		w.connect(1, "c").Subscribe(1, "t", "$SYS/t")
		r := shoal.ExplainRequest{ClientID: "c", Topic: "t", Publisher: "gone"}
		w.explains(r, "delivered")
		r.Topic = "$SYS/t"
		w.explains(r, "not_delivered publish_denied", "belongs to the server")
	})
}

type interceptor struct{}

func (interceptor) InterceptDeliver(context.Context, *shoal.DeliverEvent) error { return nil }

func TestExplainDoesNotVouchForAnInterceptor(t *testing.T) {
	everywhere(t, withRules(shoal.WithHook(interceptor{})), func(t *testing.T, w *operated) {
		w.connect(1, "c").Subscribe(1, "t")
		w.explains(to("c", "t"), "maybe intercepted", "trace")
	})
}

// Each verdict is compared with what then happens to the message.
func TestExplainLimits(t *testing.T) {
	everywhere(t, withRules(queueOf(2)), func(t *testing.T, w *operated) {
		small := w.connect(1, "small", func(p *packets.Connect) {
			p.Properties.MaximumPacketSize = packets.Some[uint32](200)
		})
		small.Subscribe(1, "s")
		sized := func(n int) shoal.ExplainRequest {
			return shoal.ExplainRequest{ClientID: "small", Topic: "s", PayloadSize: n}
		}
		w.explains(sized(191), "delivered")
		w.explains(sized(192), "not_delivered too_large", "201 bytes", "is 200")
		w.explains(sized(100<<20), "not_delivered too_large", "the broker accepts")
		w.publish(0, "s", strings.Repeat("x", 192), strings.Repeat("x", 191))
		small.ExpectPublish("s", strings.Repeat("x", 191))

		slow := w.connect(1, "slow", func(p *packets.Connect) {
			p.Properties.ReceiveMaximum = packets.Some[uint16](1)
		})
		slow.Manual = true
		slow.Subscribe(1, "t")
		w.absent(2, "absent", "t")
		w.publish(0, "t", "1")
		w.explains(to("slow", "t"), "queued backlog")
		w.publish(0, "t", "2")
		w.explains(to("slow", "t"), "maybe queue_full")
		w.explains(to("absent", "t"), "not_delivered queue_full", "2 messages")
		for w.client(0, "slow").Dropped == 0 {
			w.publish(0, "t", "more")
		}
		require.Len(t, w.explains(to("slow", "t"), "not_delivered queue_full").Drops, 1)
		require.Equal(t, 2, w.client(0, "absent").Queued)
		full := w.explains(to("absent", "t"), "not_delivered queue_full", "limits.queued-messages")
		require.NotEmpty(t, full.Drops)
		for _, f := range append(full.Findings, w.explains(shoal.ExplainRequest{
			ClientID: "slow", Topic: "t", PayloadSize: 100 << 20,
		}, "not_delivered too_large").Findings...) {
			require.NotEqual(t, shoal.VerdictQueued, f.Verdict, f.Text)
			require.False(t, f.Verdict == shoal.VerdictDelivered && strings.Contains(f.Text, "dropped"),
				f.Text)
		}
	})
}

// startWithRules starts a single broker with a users file.
func startWithRules(t *testing.T, filterOnDelivery bool) *operated {
	t.Helper()
	path := filepath.Join(t.TempDir(), "users.yml")
	require.NoError(t, os.WriteFile(path, []byte(
		`
anonymous: true
anonymous-rules:
  - {deny: subscribe, topic: plant/secret/#}
  - {allow: subscribe, topic: plant/#}
`), 0o600))
	users, err := file.New(file.Config{Path: path, NoWatch: true, FilterOnDelivery: filterOnDelivery})
	require.NoError(t, err)
	w := &operated{t: t, options: []shoal.Option{shoal.WithAuthenticator(users)}}
	w.start()
	t.Cleanup(func() {
		require.NoError(t, errors.Join(w.single.Shutdown(context.Background()), users.Close()))
	})
	return w
}

func TestExplainNamesTheRuleOfAFile(t *testing.T) {
	t.Parallel()
	w := startWithRules(t, false)
	var err error
	c := w.connect(0, "c")
	c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
		{TopicFilter: "plant/secret/+"}, {TopicFilter: "plnt/pump"}, {TopicFilter: "plant/valve", QoS: 1},
	}})
	for range 2 {
		w.explains(to("c", "plant/secret/key"), "not_delivered subscribe_denied",
			"deny subscribe plant/secret/#")
		w.explains(to("c", "plant/pump"), "not_delivered no_matching_filter", `"plnt/pump" was refused`)
		err = w.single.Disconnect(t.Context(), "c", shoal.DisconnectOptions{})
	}
	require.ErrorIs(t, err, shoal.ErrNotConnected)
	w.explains(to("c", "plant/valve"), "queued offline")

	// The subscription is accepted, and the rule applies to each message.
	w = startWithRules(t, true)
	w.connect(0, "c").Subscribe(1, "#")
	x := w.explains(to("c", "plant/secret/key"), "not_delivered subscribe_denied",
		"deny subscribe plant/secret/#")
	require.NotContains(t, x.Summary, "no rule")
	w.explains(to("c", "office"), "not_delivered subscribe_denied", "no rule allows it")
	w.explains(to("c", "plant/valve"), "delivered")
}

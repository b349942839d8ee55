package mqtt_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// source returns the other broker for bridgetest.RunInbound.
func source(t testing.TB, addr string) bridgetest.Source {
	w := join(t, addr, "sender")
	return bridgetest.Source{
		Bridge: func(_ testing.TB, prefix string) shoal.Bridge {
			return mqtt.New(mqtt.Config{
				Addresses: []string{"mqtt://" + addr}, ClientID: "bridge",
				In: []mqtt.Rule{{Filter: "#", LocalPrefix: prefix, RemotePrefix: "far/"}},
			})
		},
		Send: func(t testing.TB, name, payload string) {
			w.publish(t, &packets.Publish{
				TopicName: "far/" + name, QoS: 1, Retain: true, Payload: []byte(payload),
			})
		},
	}
}

func TestInboundFromShoal(t *testing.T) {
	t.Parallel()
	bridgetest.RunInbound(t, func(t *testing.T) bridgetest.Source {
		a := startAnother(t)
		s := source(t, a.addr)
		s.Away, s.Back = a.stop, a.start
		return s
	})
}

// A bridge that cannot subscribe gets nothing, however well it is connected.
func TestOmittedSubscriptionIsAProblem(t *testing.T) {
	t.Parallel()
	b, accept := scripted(t, mqtt.Rule{Filter: "in/#"}, mqtt.Rule{Filter: "plain"})
	ack := new(packets.ConnAck)
	ack.Properties.WildcardSubscriptionAvailable = packets.Some(byte(0))
	c := accept(ack)
	require.Equal(t, []string{"plain"}, subscribed(c))
	require.Contains(t, b.Bridges()[0].Problem, `no subscription to "in/#"`)

	c.Close()
	subscribed(accept(new(packets.ConnAck)))
	bridgetest.Eventually(t, "the problem ends", func() bool { return b.Bridges()[0].Problem == "" })
}

// A long list of rules is searched by an index, with the same results as a short one.
func TestCoveredRulesAmongManyAreLeftOut(t *testing.T) {
	t.Parallel()
	rules := []mqtt.Rule{{Filter: "a/b/+", QoS: 1}, {Filter: "a/c", QoS: 2}}
	want := []string{"a/c"}
	for i := range 50 {
		filter := fmt.Sprint("site/", i, "/#")
		rules = append(rules, mqtt.Rule{Filter: filter}, mqtt.Rule{Filter: filter})
		want = append(want, filter)
	}
	_, accept := scripted(t, append(rules, mqtt.Rule{Filter: "a/#", QoS: 1})...)
	require.Equal(t, append(want, "a/#"), subscribed(accept(new(packets.ConnAck))))
}

// A handler that is slower than the other broker gets all messages in order, although its full
// queue refuses some on each connection. Growing pauses between these would take minutes.
func TestInboundToAFullQueue(t *testing.T) {
	longtest.Only(t, "it waits for retries in real time")
	t.Parallel()
	const messages = 600
	a := startAnother(t)
	var next atomic.Int64
	handle := func(_ context.Context, m shoal.Message) error {
		n, err := strconv.ParseInt(string(m.Payload), 10, 64)
		assert.LessOrEqual(t, n, next.Load(), "a message has overtaken an earlier one")
		next.CompareAndSwap(n, n+1)
		time.Sleep(100 * time.Microsecond)
		return err
	}
	bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + a.addr}, ClientID: "bridge",
		In: []mqtt.Rule{{Filter: "t", QoS: 1}},
	}), shoal.WithSubscription("slow", []string{"t"}, handle, shoal.MaxQueued(20, 1<<20)))
	bridgetest.Eventually(t, "the bridge has subscribed there", func() bool {
		return a.b.Metrics().Subscriptions > 0
	})
	batch := make([]shoal.Message, messages)
	for i := range batch {
		batch[i] = shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(strconv.Itoa(i))}
	}
	require.NoError(t, errors.Join(a.b.PublishBatch(t.Context(), batch)...))
	bridgetest.Eventually(t, "all have arrived", func() bool { return next.Load() == messages })
}

// The line of devices never gets shorter, and takes longer than the Keep Alive of the bridge.
func TestCommandsGetTheirTurnBesideWaitingDevices(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		var commands []string
		handle := func(_ context.Context, m shoal.Message) error {
			if m.TopicName == "t/command" {
				commands = append(commands, string(m.Payload))
			}
			time.Sleep(time.Second)
			return nil
		}
		r.startSite(mqtt.Config{
			In: []mqtt.Rule{{Filter: "t/command", QoS: 1}}, Out: []mqtt.Rule{{Filter: "alarm", QoS: 1}},
			KeepAlive: 10 * time.Second,
		}, shoal.WithSubscription("slow", []string{"t/#"}, handle, shoal.MaxQueued(10, 1<<20)))
		alarms := watch(t, r.hub.Load(), "alarm")
		for i := range 60 {
			conn, err := r.site.Dial(t.Context())
			require.NoError(t, err)
			device := mqtttest.New(t, conn, packets.V5)
			device.Connect(&packets.Connect{ClientID: strconv.Itoa(i), CleanStart: true})
			for range 20 {
				device.PublishAsync(&packets.Publish{TopicName: "t/reading", QoS: 1})
			}
		}
		post(t, r.hub.Load(), 1, "t/command", counting(0, 3)...)
		time.Sleep(20 * time.Second)
		require.Contains(t, r.status().Problem, "this broker does not accept")
		post(t, r.site, 1, "alarm", "fire")
		time.Sleep(time.Second)
		require.Equal(t, []string{"fire"}, alarms.all())

		time.Sleep(4 * time.Minute)
		require.NotZero(t, r.site.Metrics().WaitingPublishers)
		require.Empty(t, r.status().Problem)
		require.EqualValues(t, 1, r.dials.Load())
		bridgetest.Stop(t, r.site)
		require.Equal(t, counting(0, 3), commands)
	})
}

func TestWaitingCommandsKeepTheirOrderThroughAnOutage(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.startSite(mqtt.Config{In: []mqtt.Rule{{Filter: "t", QoS: 2}}},
			shoal.WithLimits(shoal.Limits{QueuedMessages: 10}))
		sub, err := r.site.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: "slow", QoS: 2})
		require.NoError(t, err)
		sub.Close()
		post(t, r.hub.Load(), 2, "t", counting(0, 50)...)
		time.Sleep(time.Second)
		r.outage()
		r.recover()
		sub, err = r.site.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: "slow", QoS: 2})
		require.NoError(t, err)
		require.Equal(t, counting(0, 50), payloadsOf(t, sub))
	})
}

// payloadsOf returns what a subscription gets until it has been quiet for a minute.
func payloadsOf(t *testing.T, sub *shoal.Subscription) (list []string) {
	for {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		m, err := sub.Next(ctx)
		cancel()
		if err != nil {
			return list
		}
		list = append(list, string(m.Payload))
	}
}

// The hub has more commands than the bridge takes at once, and their consumer is away.
func TestOutgoingMessagesPassWhileManyCommandsWait(t *testing.T) {
	for _, version := range []packets.Version{packets.V5, packets.V311} {
		t.Run(version.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.startSite(mqtt.Config{
					In: []mqtt.Rule{{Filter: "t", QoS: 1}}, Out: []mqtt.Rule{{Filter: "readings", QoS: 1}},
					Version: version,
				}, shoal.WithLimits(shoal.Limits{QueuedMessages: 10}))
				options := shoal.SubscribeOptions{Name: "slow", QoS: 1}
				sub, err := r.site.Subscribe(t.Context(), []string{"t"}, options)
				require.NoError(t, err)
				sub.Close()
				readings := watch(t, r.hub.Load(), "readings")
				post(t, r.hub.Load(), 1, "t", counting(0, 2000)...)
				time.Sleep(time.Second)

				post(t, r.site, 1, "readings", counting(0, 100)...)
				time.Sleep(time.Second)
				require.Equal(t, counting(0, 100), readings.all())
				require.EqualValues(t, 1, r.dials.Load())

				sub, err = r.site.Subscribe(t.Context(), []string{"t"}, options)
				require.NoError(t, err)
				require.Equal(t, counting(0, 2000), payloadsOf(t, sub))
			})
		})
	}
}

package mqtt_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// behindABacklog returns the longest time that an alarm, and a request with its response, take
// while readings drain at 64 kbit/s with a round trip of 600 ms.
func behindABacklog(t *testing.T, readings int, qos packets.QoS) (alarm, response time.Duration) {
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(64_000, 600*time.Millisecond)
		alarms := watch(t, r.hub.Load(), "alarms/#")
		respond := func(ctx context.Context, m shoal.Message) error {
			answer := shoal.Message{TopicName: m.Properties.ResponseTopic.Value, QoS: 1}
			answer.Properties.CorrelationData = m.Properties.CorrelationData
			return shoal.BrokerOf(ctx).Publish(ctx, answer)
		}
		r.startSite(mqtt.Config{
			Out: []mqtt.Rule{
				{Filter: "alarms/#", Priority: mqtt.Urgent},
				{Filter: "readings/#", QoS: qos, QoS0: qos == 0},
				{Filter: "response/+"},
			},
			In: []mqtt.Rule{{Filter: "commands/#"}},
		}, bridgetest.Wide(), shoal.WithSubscription("device", []string{"commands/#"}, respond))
		postReadings(t, r.site, "readings/1", readings)
		for i := range 20 {
			time.Sleep(time.Duration(i) * 130 * time.Millisecond)
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			_, err := r.hub.Load().Request(ctx, shoal.Message{TopicName: "commands/1", QoS: 1})
			cancel()
			require.NoError(t, err)
			response = max(response, time.Since(began))

			began = time.Now()
			post(t, r.site, 1, "alarms/fire", "!")
			time.Sleep(2 * time.Second)
			require.Len(t, alarms.all(), i+1)
			alarm = max(alarm, alarms.at(i).Sub(began))
		}
		require.Less(t, r.status().Delivered, uint64(readings), "there was a backlog all the time")
	})
	return alarm, response
}

func TestUrgentMessagesPassABacklog(t *testing.T) {
	t.Parallel()
	for _, qos := range []packets.QoS{1, 0} {
		alarm, response := behindABacklog(t, longtest.Or(t, 3000, 100_000), qos)
		t.Logf("readings with QoS %d: alarm %v, request and response %v", qos, alarm, response)
		assert.Less(t, alarm, 2*time.Second)
		assert.Less(t, response, 2*time.Second)
	}
}

// The time runs from the first reading that arrives, so it includes the growth of the window.
func TestBacklogFillsTheLink(t *testing.T) {
	t.Parallel()
	for _, link := range []struct {
		bits, readings int
		roundTrip      time.Duration
	}{
		{10_000_000, longtest.Or(t, 20_000, 100_000), 200 * time.Millisecond},
		{64_000, 1000, 600 * time.Millisecond},
		{1_000_000, longtest.Or(t, 0, 50_000), 1500 * time.Millisecond},
	} {
		if link.readings == 0 {
			continue
		}
		simulate(t, func(t *testing.T, r *rig) {
			r.Narrow(link.bits, link.roundTrip)
			got := watch(t, r.hub.Load(), "#")
			r.startSite(mqtt.Config{Out: everything}, bridgetest.Wide())
			r.outage()
			postReadings(t, r.site, "readings/1", link.readings)
			r.written.Store(0)
			r.Heal()
			time.Sleep(4 * time.Minute)
			require.Len(t, got.all(), link.readings)
			took := got.at(link.readings - 1).Sub(got.at(0)).Seconds()
			share := float64(8*r.written.Load()) / took / float64(link.bits)
			t.Logf("%d bit/s, %v: %.0f readings/s of %d bytes on the wire, %.0f %% of the link", link.bits,
				link.roundTrip, float64(link.readings)/took, r.written.Load()/int64(link.readings), 100*share)
			require.Greater(t, share, 0.8)
			require.Less(t, r.written.Load(), int64(link.readings*(readingSize+55)))
		})
	}
}

func TestWindowFollowsALinkThatSlowsDown(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(2_000_000, 50*time.Millisecond)
		alarms := watch(t, r.hub.Load(), "alarm")
		r.startSite(mqtt.Config{
			Out: []mqtt.Rule{{Filter: "alarm", Priority: mqtt.Urgent}, {Filter: "#"}},
		}, bridgetest.Wide())
		postReadings(t, r.site, "readings", 5000)
		time.Sleep(2 * time.Second)
		r.Narrow(64_000, 900*time.Millisecond)
		time.Sleep(40 * time.Second)
		before := r.status().Delivered
		time.Sleep(20 * time.Second)
		require.Greater(t, r.status().Delivered-before, uint64(400), "the link carries 26 a second")
		post(t, r.site, 1, "alarm", "!")
		time.Sleep(2 * time.Second)
		require.Len(t, alarms.all(), 1)
		require.EqualValues(t, 1, r.dials.Load())
	})
}

func TestNoClassStarves(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(64_000, 600*time.Millisecond)
		classes := []mqtt.Priority{mqtt.Urgent, mqtt.Normal, mqtt.Bulk}
		var cfg mqtt.Config
		var got []*arrivals
		for _, class := range classes {
			cfg.Out = append(cfg.Out, mqtt.Rule{Filter: string(class), Priority: class})
			got = append(got, watch(t, r.hub.Load(), string(class)))
		}
		r.startSite(cfg)
		for _, class := range classes {
			postReadings(t, r.site, string(class), 900)
		}
		time.Sleep(40 * time.Second)
		bulk := float64(len(got[2].all()))
		require.InEpsilon(t, 16*bulk, len(got[0].all()), 0.25)
		require.InEpsilon(t, 4*bulk, len(got[1].all()), 0.25)
	})
}

// queuedIn returns the number of messages in each queue of the site's bridge that has any.
func (r *rig) queuedIn() map[string]int {
	counts := make(map[string]int)
	for _, q := range r.status().Queues {
		if q.Queued > 0 {
			name, _, _ := strings.Cut(q.Name, "-ring")
			counts[name] = q.Queued
		}
	}
	return counts
}

func TestEachMessageWaitsInOneQueue(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		got := watch(t, r.hub.Load(), "#")
		r.Cut()
		r.startSite(mqtt.Config{In: []mqtt.Rule{{Filter: "in"}}, Out: []mqtt.Rule{
			{Filter: "logs/errors"},
			{Filter: "logs/#", Priority: mqtt.Bulk},
			{Filter: "site/reply/#"},
			{Filter: "#"},
		}})
		topics := []string{"logs/errors", "logs/debug", "site/reply/1", "response/1", "other", "x/y"}
		for _, topic := range topics {
			post(t, r.site, 1, topic, topic)
		}
		require.Equal(t, map[string]int{"urgent": 2, "": 3, "bulk": 1}, r.queuedIn())
		r.recover()
		require.ElementsMatch(t, topics, got.all())
	})
}

func TestRingAndLatestOnly(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(1_000_000, 100*time.Millisecond)
		hub := r.hub.Load()
		bySize, byAge, latest := watch(t, hub, "size"), watch(t, hub, "age"), watch(t, hub, "latest/+")
		r.startSite(mqtt.Config{Out: []mqtt.Rule{
			{Filter: "size", RingBytes: 10 * (128 + len("size") + 2), Priority: mqtt.Bulk},
			{Filter: "age", RingAge: 10 * time.Minute},
			{Filter: "latest/+", LatestOnly: true},
		}})
		r.outage()
		post(t, r.site, 1, "age", "old")
		time.Sleep(15 * time.Minute)
		post(t, r.site, 0, "age", "new")
		post(t, r.site, 1, "size", counting(10, 100)...)
		post(t, r.site, 1, "latest/a", counting(0, 50)...)
		post(t, r.site, 0, "latest/b", counting(50, 100)...)
		r.recover()
		require.Equal(t, counting(90, 100), bySize.all())
		require.Equal(t, []string{"new"}, byAge.all())
		require.Equal(t, []string{"49", "99"}, latest.all())
		require.Empty(t, r.queuedIn())
	})
}

// oneQueue collects messages as the bridge of release 0.10 does while its link is down.
type oneQueue struct{ filters []string }

func (oneQueue) Name() string           { return "mqtt" }
func (oneQueue) Bind(*shoal.BridgeHost) {}

func (b oneQueue) Run(ctx context.Context, h *shoal.BridgeHost) error {
	_, err := h.Subscribe(ctx, shoal.BridgeSubscription{
		Filters: b.filters, QoS: 2, RetainAsPublished: true, Inbox: true,
	})
	<-ctx.Done()
	return err
}

// The first queue has no record, as after an upgrade. Each later change adds to the backlog.
func TestTopicKeepsItsOrderWhenItsClassChanges(t *testing.T) {
	t.Parallel()
	const each = 60
	for _, changes := range [][][2]mqtt.Priority{
		{{mqtt.Urgent, mqtt.Normal}},
		{{mqtt.Urgent, mqtt.Bulk}, {mqtt.Urgent, mqtt.Bulk}},
		{{mqtt.Bulk, mqtt.Urgent}, {mqtt.Urgent, mqtt.Bulk}},
		{{mqtt.Bulk, mqtt.Bulk}, {mqtt.Normal, mqtt.Bulk}, {mqtt.Urgent, mqtt.Normal}},
		{{mqtt.Urgent, mqtt.Bulk}, {mqtt.Normal, mqtt.Normal}, {mqtt.Bulk, mqtt.Urgent}},
	} {
		t.Run(fmt.Sprint(changes), func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) {
				r.Narrow(64_000, 600*time.Millisecond)
				a, b := watch(t, r.hub.Load(), "a"), watch(t, r.hub.Load(), "b")
				r.Cut()
				r.site = bridgetest.Start(t, oneQueue{[]string{"a", "b"}}, shoal.WithStorage(r.store))
				sent := 0
				add := func() {
					post(t, r.site, 1, "a", counting(sent, sent+each)...)
					post(t, r.site, 1, "b", counting(sent, sent+each)...)
					sent += each
					time.Sleep(time.Second)
				}
				add()
				for _, to := range changes {
					r.startSite(mqtt.Config{Buffer: 16, Out: []mqtt.Rule{
						{Filter: "a", Priority: to[0]}, {Filter: "b", Priority: to[1]},
					}})
					add()
				}
				r.recover()
				require.Equal(t, counting(0, sent), a.all())
				require.Equal(t, counting(0, sent), b.all())
			})
		})
	}
}

func TestMessagesExpireWhileTheirTopicWaitsForItsOldQueue(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		got := watch(t, r.hub.Load(), "t")
		r.Cut()
		r.startSite(mqtt.Config{Out: everything})
		post(t, r.site, 1, "t", "old")
		r.startSite(mqtt.Config{Out: []mqtt.Rule{{Filter: "#", Priority: mqtt.Urgent}}})
		for range 3 {
			m := shoal.Message{TopicName: "t", Payload: []byte("late"), QoS: 1}
			m.Properties.MessageExpiryInterval = packets.Some(uint32(30))
			require.NoError(t, r.site.Publish(t.Context(), m))
		}
		post(t, r.site, 1, "t", "new")
		time.Sleep(time.Minute)
		r.recover()
		require.Equal(t, []string{"old", "new"}, got.all())
	})
}

func TestUnrelatedChangeHoldsNoAlarm(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, r *rig) {
		r.Narrow(64_000, 600*time.Millisecond)
		alarms := watch(t, r.hub.Load(), "alarm")
		urgent := mqtt.Rule{Filter: "alarm", Priority: mqtt.Urgent}
		r.startSite(mqtt.Config{Out: []mqtt.Rule{urgent, {Filter: "#"}}})
		postReadings(t, r.site, "readings", 900)
		time.Sleep(time.Second)
		r.startSite(mqtt.Config{
			Out: []mqtt.Rule{urgent, {Filter: "logs", Priority: mqtt.Bulk}, {Filter: "#"}},
		})
		post(t, r.site, 1, "alarm", "!")
		time.Sleep(2 * time.Second)
		require.Len(t, alarms.all(), 1)
		require.NotZero(t, r.status().Queued)
	})
}

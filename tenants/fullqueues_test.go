package tenants_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

var ofAllTenants = shoal.TenantPrefix("+") + "flood"

func withSink(s *sink, more ...shoal.Option) setup {
	return setup{options: append(more, shoal.WithBridge(s))}
}

func queuesOf(messages int) shoal.Option {
	return shoal.WithLimits(shoal.Limits{QueuedMessages: messages})
}

// onOneAndThree is everywhere for a setup that must be new each time. It waits for the bridges.
func onOneAndThree(t *testing.T, test func(t *testing.T, start func(setup) *world)) {
	for name, clustered := range map[string]bool{"single": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, func(s setup) *world {
					w := startOnDisk(t, s, clustered)
					time.Sleep(2 * time.Second)
					return w
				})
			})
		})
	}
}

// The tenant's limit may be below the limits of the queue, or above them.
func TestLoudTenantTakesNoRoomInABridge(t *testing.T) {
	longtest.SingleIfQuick(t)
	for _, limit := range []int64{smallBytes / 2, 100 * smallBytes} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
				s := newSink(ofAllTenants)
				w := start(withSink(s, queuesOf(smallQueue)))
				w.limit("loud", tenants.Limits{QueuedBytes: limit})
				node := w.nodeBeside(sinkSession)
				loud := w.connect(node, "loud", "device")
				accepted := publishSome(t, loud, "flood", "loud", floodLen)
				require.LessOrEqual(t, accepted, smallQueue+2)
				require.InDelta(t, accepted<<10, w.get("loud").Usage.QueuedBytes, 1<<10)
				require.NotEmpty(t, mentions(w.status().Warnings, `tenant "loud"`))

				quiet := w.connect(node, "quiet", "device")
				require.Equal(t, smallQueue, publishSome(t, quiet, "flood", "quiet", smallQueue))
				require.Equal(t, accepted+smallQueue, s.open())
				require.Zero(t, w.get("loud").Usage.QueuedBytes)
				require.Equal(t, 1, publishSome(t, loud, "flood", "again", 1))
			})
		})
	}
}

// burst sends all messages before it reads an answer, and returns how many were accepted.
func burst(c *mqtttest.Client, mark string, n int) (accepted int) {
	list := make([]*packets.Publish, n)
	for i := range list {
		payload := fmt.Sprint(mark, i, strings.Repeat(".", 860))
		list[i] = &packets.Publish{QoS: 1, TopicName: "flood", Payload: []byte(payload)}
		c.PublishAsync(list[i])
	}
	for _, p := range list {
		if !c.Published(p).IsError() {
			accepted++
		}
	}
	return accepted
}

func TestBurstIntoARefusingQueueLosesNothing(t *testing.T) {
	longtest.SingleIfQuick(t)
	for _, spread := range []bool{false, true} {
		t.Run(fmt.Sprint("spread=", spread), func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
				s := newSink("flood")
				s.spread = spread
				w := start(withSink(s, queuesOf(5), shoal.WithRefuseWhenFull("sink")))
				live := w.connect(0, "", "live")
				live.Subscribe(0, "flood")
				accepted := 0
				for node := range 3 {
					accepted += burst(w.connect(node, "", fmt.Sprint("device", node)), fmt.Sprint(node, "-"), 50)
					time.Sleep(100 * time.Millisecond)
				}
				require.Less(t, accepted, 150)
				seen := 0
				for ; ; seen++ {
					if _, err := live.Read(time.Second); err != nil {
						break
					}
				}
				require.Equal(t, accepted, seen, "a refused message has reached a subscriber")
				require.Equal(t, accepted, s.open())
			})
		})
	}
}

func TestWhatARefusingQueueDoesToEachPublisher(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		s := newSink("flood")
		w := start(withSink(s, queuesOf(5), shoal.WithRefuseWhenFull("sink")))
		node := w.nodeBeside(sinkSession)
		c := w.connect(node, "", "device")
		accepted := publishSome(t, c, "flood", "a", 10)

		require.Equal(t, packets.QuotaExceeded, c.Publish(2, "flood", "QoS 2"))
		require.Equal(t, packets.QuotaExceeded, c.PublishRetained(1, "flood", "retained"))
		retained, err := w.broker(node).Retained("flood")
		require.NoError(t, err)
		require.Empty(t, retained)
		require.False(t, c.Publish(1, "other", "x").IsError())
		err = w.broker(node).Publish(t.Context(), shoal.Message{TopicName: "flood", QoS: 1})
		require.Equal(t, packets.QuotaExceeded, shoal.ReasonCodeOf(err, packets.Success))

		old := mqtttest.New(t, w.dial(node), packets.V311)
		old.Connect(&packets.Connect{ClientID: "old", CleanStart: true, UserName: packets.Some("ann")})
		old.PublishAsync(&packets.Publish{QoS: 1, TopicName: "flood", Payload: []byte("MQTT 3")})
		old.ExpectNothing(time.Second)

		// A will and a delayed message cannot be given back, and both arrive.
		w.connect(node, "", "dying", withWill("flood", "will", false)).Close()
		require.False(t, c.Publish(1, "$delayed/1/flood", "delayed").IsError())
		time.Sleep(3 * time.Second)
		require.Equal(t, accepted+3, s.open(), "with the message of MQTT 3, which has waited")
		old.Expect(packets.TypePubAck)
	})
}

func TestRemovedBridgeStopsNoPublisher(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		w := start(withSink(newSink(ofAllTenants, "flood"), queuesOf(5), shoal.WithRefuseWhenFull("sink")))
		w.limit("acme", tenants.Limits{QueuedBytes: 2 << 10})
		node := w.nodeBeside(sinkSession)
		clients := []*mqtttest.Client{w.connect(node, "acme", "device"), w.connect(node, "", "device")}
		for _, c := range clients {
			require.Less(t, publishSome(t, c, "flood", "a", 10), 10)
		}
		w.eachBroker(func(b *shoal.Broker) error { return b.RemoveBridge(t.Context(), "sink") })
		time.Sleep(time.Second)
		for _, c := range clients {
			require.Equal(t, 10, publishSome(t, c, "flood", "b", 10))
		}
		status := w.status()
		require.Equal(t, shoal.HealthOK, status.Health)
		require.Len(t, mentions(status.Warnings, "removed bridge"), 1)
	})
}

func TestForgottenSubscriptionStopsNoTenantForGood(t *testing.T) {
	inBubble(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{QueuedBytes: smallBytes})
		sub, err := w.single.Subscribe(t.Context(), []string{ofAllTenants}, shoal.SubscribeOptions{Name: "old", QoS: 1})
		require.NoError(t, err)
		require.NoError(t, sub.Close())
		c := w.connect(0, "acme", "device")
		require.Less(t, publishSome(t, c, "flood", "a", floodLen), floodLen)
		time.Sleep(time.Hour + time.Minute)
		require.Equal(t, floodLen, publishSome(t, c, "flood", "b", floodLen))
	})
}

// forwarder is a bridge that passes all messages to the sink, as a message rule does.
type forwarder struct{}

func (forwarder) Name() string           { return "forwarder" }
func (forwarder) Bind(*shoal.BridgeHost) {}

func (forwarder) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{ofAllTenants}, QoS: 1})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		result := m
		result.TopicName = "of/no/tenant"
		_ = h.Forward(ctx, "sink", "", result, func(error) { m.Acknowledge() }) // the test counts them
	})
}

func TestForwardedMessagesCountForTheirTenant(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		s := newSink()
		w := start(withSink(s, shoal.WithBridge(forwarder{})))
		w.limit("loud", tenants.Limits{QueuedBytes: smallBytes})
		accepted := publishSome(t, w.connect(0, "loud", "device"), "flood", "loud", floodLen)
		require.LessOrEqual(t, accepted, smallQueue+3)
		require.Equal(t, 5, publishSome(t, w.connect(0, "quiet", "device"), "flood", "quiet", 5))
		require.Equal(t, accepted+5, s.open())
	})
}

func TestTenantCannotFillABridgeWithWillsOrDelayedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSink(ofAllTenants)
		w := startOnDisk(t, withSink(s), false)
		time.Sleep(time.Second)
		w.limit("loud", tenants.Limits{QueuedBytes: smallBytes})
		require.Equal(t, floodLen, publishSome(t, w.connect(0, "loud", "device"), "$delayed/1/flood", "a", floodLen))
		time.Sleep(3 * time.Second)
		require.LessOrEqual(t, w.get("loud").Usage.QueuedBytes, int64(smallBytes+2<<10))
		for i := range floodLen {
			w.connect(0, "loud", "dying", withWill("flood", fmt.Sprint(i, strings.Repeat(".", 860)), false)).Close()
			time.Sleep(time.Millisecond)
		}
		require.LessOrEqual(t, w.get("loud").Usage.QueuedBytes, int64(2*smallBytes+2<<10))
		lost := int(w.dropped(shoal.DropBrokerFull))
		require.Equal(t, 2*floodLen-lost, s.open())
	})
}

func TestDeletionOfATenantDoesNotWaitForABridge(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		w := start(withSink(newSink(ofAllTenants)))
		w.limit("acme", tenants.Limits{QueuedBytes: smallBytes})
		publishSome(t, w.connect(0, "acme", "device"), "flood", "a", 5)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		require.NoError(t, w.managers[0].Delete(ctx, "acme"))
	})
}

// Each of the forgotten sessions takes its space from those before it, on whichever node they are.
func TestShortQueuesLoseNothingBesideManyLongOnes(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		w := start(setup{})
		const limit = 5 * smallBytes
		w.limit("acme", tenants.Limits{QueuedBytes: limit})
		c := w.connect(0, "acme", "publisher")
		w.leave(1, "acme", "early", "early")
		publishSome(t, c, "early", "a", 5)
		for i := range 5 {
			id := fmt.Sprint("forgotten", i)
			w.leave(i%3, "acme", id, id)
			require.Equal(t, 100, publishSome(t, c, id, "a", 100))
		}
		w.leave(2, "acme", "late", "late")
		publishSome(t, c, "late", "a", 10)
		time.Sleep(2 * time.Second)
		require.LessOrEqual(t, w.get("acme").Usage.QueuedBytes, int64(limit+limit/8))
		require.Equal(t, 5, w.connect(0, "acme", "early", persistent).Count(time.Second))
		require.Equal(t, 10, w.connect(0, "acme", "late", persistent).Count(time.Second))
	})
}

func TestSharedGroupAndDeadLettersBesideAForgottenSession(t *testing.T) {
	s := newSink("letters")
	s.setsAside.Store(true)
	total := shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: smallBytes})
	inBubble(t, withSink(s, total), func(t *testing.T, w *world) {
		w.leave(0, "", "forgotten", "flood")
		w.leave(0, "", "member", "$share/group/work")
		c := w.connect(0, "", "publisher")
		publishSome(t, c, "flood", "a", floodLen)
		publishSome(t, c, "letters", "a", floodLen)
		publishSome(t, c, "work", "a", 8)
		require.Equal(t, floodLen, w.single.Bridges()[0].DeadLetters)
		require.Equal(t, 8, w.connect(0, "", "member", persistent).Count(time.Second))
	})
}

// syncLog is a log that a test can read while it is written.
type syncLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *syncLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *syncLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func TestStatusBeforeDuringAndAfterALoss(t *testing.T) {
	const setting = "tenants.defaults.queued-bytes"
	var log syncLog
	s := setup{options: []shoal.Option{shoal.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))}}
	inBubble(t, s, func(t *testing.T, w *world) {
		limits := inventory.Of(w.single).LimitStatus
		w.limit("acme", tenants.Limits{QueuedBytes: smallBytes})
		w.leave(0, "acme", "forgotten", "flood")
		c := w.connect(0, "acme", "publisher")
		publishSome(t, c, "flood", "a", smallQueue/2)
		require.Empty(t, w.status().Warnings)

		publishSome(t, c, "flood", "b", smallQueue/2-2)
		require.Equal(t, shoal.HealthOK, w.status().Health)
		require.Len(t, mentions(w.status().Warnings, setting), 1)
		require.InDelta(t, 0.9, limits().Used["tenant"], 0.05)

		publishSome(t, c, "flood", "c", smallQueue)
		require.Equal(t, shoal.HealthDegraded, w.status().Health)
		require.Equal(t, w.dropped(shoal.DropBrokerFull), limits().Lost["tenant"])
		require.Contains(t, log.String(), setting)
		require.NotContains(t, log.String(), "limits.total")

		time.Sleep(10 * time.Minute)
		require.Equal(t, shoal.HealthOK, w.status().Health)
		require.Len(t, mentions(w.status().Warnings, setting), 1)

		require.NoError(t, w.single.DeleteSession(t.Context(), shoal.TenantPrefix("acme")+"forgotten"))
		require.Empty(t, w.status().Warnings)
	})
}

// revocable allows everything until it is told otherwise.
type revocable struct {
	byPassword
	revoked atomic.Bool
}

func (r *revocable) Authorize(context.Context, *shoal.AccessRequest) error {
	if r.revoked.Load() {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

func TestQueueThatIsLostToAccessRulesDegradesTheHealth(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		rules := new(revocable)
		w := start(setup{auth: rules})
		w.leave(0, "", "device", "command")
		publishSome(t, w.connect(0, "", "publisher"), "command", "a", 5)
		rules.revoked.Store(true)
		require.Zero(t, w.connect(0, "", "device", persistent).Count(time.Second))
		status := w.status()
		require.Equal(t, shoal.HealthDegraded, status.Health)
		require.Len(t, mentions(status.Problems, "access rules"), 1)
	})
}

// fickle refuses the message "bad", each time for another reason.
type fickle struct{}

func (fickle) Name() string           { return "fickle" }
func (fickle) Bind(*shoal.BridgeHost) {}

func (fickle) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"flood"}, QoS: 1})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		if string(m.Payload) == "bad" {
			h.SetAside(&m, shoal.Refusal{Reason: time.Now().String(), Retry: shoal.RetryInDoubt})
		}
		m.Acknowledge()
	})
}

func TestRetriedDeadLetterCountsAsOneDrop(t *testing.T) {
	inBubble(t, setup{options: []shoal.Option{shoal.WithBridge(fickle{})}}, func(t *testing.T, w *world) {
		time.Sleep(time.Second)
		c := w.connect(0, "", "publisher")
		c.Publish(1, "flood", "bad")
		for range 3 {
			time.Sleep(5 * time.Second)
			c.Publish(1, "flood", "good")
			time.Sleep(5 * time.Second)
			_, err := w.single.ResendDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "fickle"})
			require.NoError(t, err)
		}
		require.Equal(t, map[shoal.DropReason]uint64{shoal.DropRefused: 1}, w.single.Metrics().Dropped)
	})
}

func TestOldestMessagesGoAmongEqualQueues(t *testing.T) {
	longtest.SingleIfQuick(t)
	const forgotten, limit = 60, 50 << 10
	for _, tenant := range []string{"", "acme"} {
		t.Run("tenant="+tenant, func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
				var w *world
				deviceNode := 0
				if tenant == "" {
					w = start(setup{options: []shoal.Option{
						shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: limit}),
					}})
				} else {
					w = start(setup{})
					w.limit(tenant, tenants.Limits{QueuedBytes: limit})
					deviceNode = 1
				}
				for i := range forgotten {
					w.leave(0, tenant, fmt.Sprint("forgotten", i), "all")
				}
				w.leave(deviceNode, tenant, "device", "cmd")
				c := w.connect(0, tenant, "publisher")
				publishSome(t, c, "all", "a", 1)
				for range 5 {
					time.Sleep(time.Second)
					publishSome(t, c, "cmd", "a", 1)
				}
				time.Sleep(time.Second)
				require.InDelta(t, forgotten+5-limit>>10, w.dropped(shoal.DropBrokerFull), 2)
				require.Equal(t, 5, w.connect(deviceNode, tenant, "device", persistent).Count(time.Second))
			})
		})
	}
}

// MQTT 3 gets no reason codes, so its publishers wait. The bridge is slower than they are.
func TestPublishersOfAFullTenantTakeTurnsOnAllNodes(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		s := newSink(ofAllTenants)
		w := start(withSink(s))
		w.limit("acme", tenants.Limits{QueuedBytes: 20 << 10})
		var accepted [3]atomic.Int32
		var isOver atomic.Bool
		var devices sync.WaitGroup
		for node := range 3 {
			c := mqtttest.New(t, w.dial(node), packets.V311)
			c.Timeout = time.Minute
			c.Connect(&packets.Connect{
				ClientID: fmt.Sprint("device", node), CleanStart: true, UserName: packets.Some("ann"), Password: []byte("acme"),
			})
			devices.Go(func() {
				for i := 0; !isOver.Load(); i++ {
					accepted[node].Add(int32(burst(c, fmt.Sprint(node, "-", i, "-"), 5)))
					time.Sleep(time.Millisecond)
				}
			})
		}
		const taken = 600
		for range taken {
			s.up <- struct{}{}
			time.Sleep(20 * time.Millisecond)
		}
		isOver.Store(true)
		for node := range 3 {
			assert.Greater(t, int(accepted[node].Load()), taken/6, "node %d", node)
		}
		delivered := s.open()
		devices.Wait()
		require.EqualValues(t, accepted[0].Load()+accepted[1].Load()+accepted[2].Load(), delivered)
	})
}

package clustertest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// queuing is a single broker or a cluster with a bridge that has several queues. The test takes the
// messages from the queues itself, so the other system is down for as long as it does not.
type queuing struct {
	t       *testing.T
	site    *clustertest.Site    // or nil
	cluster *clustertest.Cluster // or nil
	single  *shoal.Broker        // or nil
	down    int                  // the node that has failed, or -1
	queues  atomic.Pointer[[]shoal.BridgeSubscription]

	mu     sync.Mutex
	active *openQueues // nil while the bridge has not subscribed
}

type openQueues struct {
	host   *shoal.BridgeHost
	byName map[string]*shoal.Subscription
}

type queuingBridge struct{ *queuing }

func (queuingBridge) Name() string           { return "up" }
func (queuingBridge) Bind(*shoal.BridgeHost) {}

func (q queuingBridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	queues := *q.queues.Load()
	subs, err := h.SubscribeQueues(ctx, queues...)
	if err != nil {
		return err
	}
	open := &openQueues{h, make(map[string]*shoal.Subscription)}
	for i, sub := range subs {
		open.byName[queues[i].Queue] = sub
	}
	q.setActive(open)
	<-ctx.Done()
	return nil
}

func (q *queuing) setActive(open *openQueues) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.active = open
}

func (q *queuing) open() (open *openQueues) {
	q.t.Helper()
	q.await("the bridge subscribes", func() bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		open = q.active
		return open != nil
	})
	return open
}

func (q *queuing) await(what string, holds func() bool) {
	q.t.Helper()
	for end := time.Now().Add(time.Minute); !holds(); time.Sleep(20 * time.Millisecond) {
		require.True(q.t, time.Now().Before(end), what)
	}
}

// onEachStore runs a test on a single broker, and on clusters with disks and with a shared store.
func onEachStore(t *testing.T, queues []shoal.BridgeSubscription, test func(*testing.T, *queuing),
	opts ...shoal.Option,
) {
	t.Helper()
	stores := map[string]string{"single": "", "disks": "disks", "shared": "shared"}
	for name, store := range longtest.Cases(t, stores, "single") {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newQueuing(t, store, queues, opts)) })
		})
	}
}

func newQueuing(t *testing.T, store string, queues []shoal.BridgeSubscription, opts []shoal.Option,
) *queuing {
	t.Helper()
	q := &queuing{t: t, down: -1}
	q.queues.Store(&queues)
	opts = append([]shoal.Option{shoal.WithAnonymous(), shoal.WithBacklogWindow(4)}, opts...)
	opts = append(opts, shoal.WithBridge(queuingBridge{q}))
	place := clustertest.WithDisk()
	switch store {
	case "":
		q.site = clustertest.NewSite(t, func() clustertest.Application {
			return clustertest.Application{Options: opts}
		})
		return q
	case "shared":
		shared := clustertest.NewSharedStorage()
		shared.Page()
		place = clustertest.WithSharedStorage(shared)
	}
	q.cluster = clustertest.New(t, 3, place,
		clustertest.WithBroker(func(int) []shoal.Option { return opts }))
	return q
}

// activeNode returns the node that has the bridge.
func (q *queuing) activeNode() int {
	q.open()
	for i := range q.cluster.Nodes() {
		if i != q.down && q.cluster.Node(i).Broker().Bridges()[0].State == shoal.BridgeRunning {
			return i
		}
	}
	panic("the bridge runs on no node")
}

// broker returns a broker that runs. In a cluster, it is not the one with the bridge.
func (q *queuing) broker() *shoal.Broker {
	if q.single != nil {
		return q.single
	}
	if q.site != nil {
		return q.site.Broker()
	}
	i := (q.activeNode() + 1) % 3
	if i == q.down {
		i = (i + 1) % 3
	}
	return q.cluster.Node(i).Broker()
}

// fail kills the broker or the node with the bridge, and waits until the bridge runs again.
func (q *queuing) fail() {
	time.Sleep(6 * time.Second) // what nobody waits for is stored within five seconds
	if q.site != nil {
		q.site.Kill()
		q.setActive(nil)
		q.site.Restart()
	} else {
		q.down = q.activeNode()
		q.setActive(nil)
		q.cluster.Kill(q.down)
	}
	q.open()
}

// configure gives the bridge other queues.
func (q *queuing) configure(queues ...shoal.BridgeSubscription) {
	q.open()
	q.queues.Store(&queues)
	if q.site != nil {
		q.site.Stop()
		q.setActive(nil)
		q.site.Restart()
		return
	}
	for i := range 3 {
		require.NoError(q.t, q.cluster.Node(i).Broker().RemoveBridge(q.t.Context(), "up"))
	}
	q.setActive(nil)
	for i := range 3 {
		require.NoError(q.t, q.cluster.Node(2-i).Broker().AddBridge(queuingBridge{q}))
	}
}

// publish publishes numbered messages. Each has a cost of 200 bytes.
func (q *queuing) publish(topic string, qos packets.QoS, from, to int) {
	q.t.Helper()
	b := q.broker()
	for i := from; i < to; i++ {
		payload := fmt.Appendf(nil, "%-*d", 72-len(topic), i)
		m := shoal.Message{TopicName: topic, QoS: qos, Payload: payload}
		require.NoError(q.t, b.Publish(q.t.Context(), m))
	}
}

func numbered(topic string, from, to int) (list []string) {
	for i := from; i < to; i++ {
		list = append(list, topic+" "+strconv.Itoa(i))
	}
	return list
}

// take acknowledges and returns the messages of a queue, until none comes for a second.
func (q *queuing) take(queue string) (list []string) {
	q.t.Helper()
	sub := q.open().byName[queue]
	for {
		ctx, cancel := context.WithTimeout(q.t.Context(), time.Second)
		m, err := sub.Next(ctx)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			return list
		}
		require.NoError(q.t, err)
		require.True(q.t, m.Queued())
		list = append(list, m.TopicName+" "+strings.TrimSpace(string(m.Payload)))
		m.Acknowledge()
	}
}

func (q *queuing) status(queue string) shoal.BridgeQueue {
	queues := q.open().host.Queues()
	i := slices.IndexFunc(queues, func(s shoal.BridgeQueue) bool { return s.Name == queue })
	require.NotEqual(q.t, -1, i)
	return queues[i]
}

func (q *queuing) awaitQueued(queue string, n int) shoal.BridgeQueue {
	q.t.Helper()
	q.await(fmt.Sprint("the queue has ", n), func() bool { return q.status(queue).Queued == n })
	return q.status(queue)
}

func twoClasses() []shoal.BridgeSubscription {
	return []shoal.BridgeSubscription{
		{Queue: "urgent", Filters: []string{"alarms/#"}},
		{Filters: []string{"#"}, Except: map[string][]string{"#": {"alarms/#"}}},
	}
}

func TestEachTopicWaitsInOneQueueOfABridge(t *testing.T) {
	onEachStore(t, twoClasses(), func(t *testing.T, q *queuing) {
		q.publish("readings", 1, 0, 30)
		q.publish("alarms/a", 1, 0, 2)
		for _, topic := range []string{"alarms/own", "own"} {
			m := shoal.Message{TopicName: topic, QoS: 1}
			require.NoError(t, q.open().host.Publish(t.Context(), m))
		}
		require.Equal(t, 30, q.status("").Queued)
		require.Equal(t, 2, q.status("urgent").Queued)
		q.fail()
		q.publish("alarms/a", 1, 2, 3)
		require.Equal(t, numbered("alarms/a", 0, 3), q.take("urgent"))
		require.Equal(t, numbered("readings", 0, 30), q.take(""))
		consumers, err := q.broker().Consumers(t.Context())
		require.NoError(t, err)
		require.Len(t, consumers, 1)
		require.Len(t, consumers[0].ClientIDs, 2)
	})
}

func TestExplainAndTraceKnowWhichQueueOfABridgeTakesATopic(t *testing.T) {
	onEachStore(t, twoClasses(), func(t *testing.T, q *queuing) {
		main := q.open().host.ClientID()
		explain := func(topic string) shoal.Explanation {
			x, err := q.broker().Explain(t.Context(), shoal.ExplainRequest{ClientID: main, Topic: topic})
			require.NoError(t, err)
			return x
		}
		require.Equal(t, shoal.VerdictDelivered, explain("readings").Verdict)
		alarm := explain("alarms/a")
		require.Equal(t, shoal.CauseNoMatchingFilter, alarm.Cause)
		require.Contains(t, alarm.Summary, "leaves this topic out")

		trace, err := q.broker().Trace(t.Context(), shoal.TraceOptions{Filter: "alarms/#"})
		require.NoError(t, err)
		q.publish("alarms/a", 1, 0, 1)
		var reasons []string
		for e, err := range trace.All(t.Context()) {
			require.NoError(t, err)
			if e.ClientID == main {
				reasons = append(reasons, e.Reason)
			}
		}
		require.Equal(t, []string{string(shoal.CauseNoMatchingFilter)}, reasons)
	})
}

func TestFullQueueOfABridgeRefusesOnlyItsOwnTopics(t *testing.T) {
	onEachStore(t, twoClasses(), func(t *testing.T, q *queuing) {
		refuses := func(topic string) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return q.broker().Publish(ctx, shoal.Message{TopicName: topic, QoS: 1}) != nil
		}
		q.await("the main queue is full", func() bool { return refuses("readings") })
		require.False(t, refuses("alarms/a"))
		q.await("the urgent queue is full", func() bool { return refuses("alarms/a") })
		q.take("")
		require.False(t, refuses("readings"))
	}, shoal.WithLimits(shoal.Limits{QueuedMessages: 10}))
}

func TestQueueThatABridgeNoLongerHasIsDeliveredFirstAndDeleted(t *testing.T) {
	onEachStore(t, twoClasses(), func(t *testing.T, q *queuing) {
		q.publish("alarms/a", 1, 0, 20)
		q.configure(shoal.BridgeSubscription{Filters: []string{"#"}})
		q.publish("alarms/a", 1, 20, 25)
		require.Equal(t, numbered("alarms/a", 0, 25), q.take(""))
		require.Len(t, q.open().host.Queues(), 1)

		q.configure(twoClasses()...)
		q.publish("alarms/a", 1, 25, 26)
		require.Equal(t, numbered("alarms/a", 25, 26), q.take("urgent"))
		require.Empty(t, q.take(""))
	})
}

func TestQueuesOfABridgeShareItsDeadLettersAndEndTogether(t *testing.T) {
	onEachStore(t, twoClasses(), func(t *testing.T, q *queuing) {
		q.publish("alarms/a", 1, 0, 1)
		open := q.open()
		m, err := open.byName["urgent"].Next(t.Context())
		require.NoError(t, err)
		open.host.SetAside(&m, shoal.Refusal{Reason: "refused"})
		m.Acknowledge()
		q.awaitQueued("urgent", 0)
		n, err := q.broker().ResendDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "up"})
		require.NoError(t, err)
		require.Equal(t, 1, n)
		require.Equal(t, numbered("alarms/a", 0, 1), q.take(""))

		require.NoError(t, open.byName["urgent"].Close())
		_, err = open.byName[""].Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrClosed)
	})
}

func TestRingBufferKeepsTheNewestMessages(t *testing.T) {
	ring := []shoal.BridgeSubscription{{Filters: []string{"#"}, QoS: 2, RingBytes: 50 * 200}}
	onEachStore(t, ring, func(t *testing.T, q *queuing) {
		q.publish("t", 1, 0, 120)
		require.EqualValues(t, 70, q.awaitQueued("", 50).Dropped)
		q.publish("t", 2, 120, 140)
		q.fail() // the messages of QoS 2 are in doubt now
		q.publish("t", 1, 140, 200)
		q.publish("t", 0, 200, 205)
		time.Sleep(time.Second)
		q.awaitQueued("", 50)
		require.Equal(t, numbered("t", 155, 205), q.take(""))
	}, shoal.WithLimits(shoal.Limits{QueuedMessages: 10}), shoal.WithRefuseWhenFull("up"))
}

func TestRingBufferDropsOldMessages(t *testing.T) {
	ring := []shoal.BridgeSubscription{{Filters: []string{"#"}, RingAge: 20 * time.Second}}
	onEachStore(t, ring, func(t *testing.T, q *queuing) {
		q.publish("t", 1, 0, 60)
		time.Sleep(10 * time.Second)
		q.publish("t", 1, 60, 65)
		st := q.awaitQueued("", 5)
		require.EqualValues(t, 60, st.Dropped)
		require.Less(t, st.OldestAge, 20*time.Second)
		require.Equal(t, numbered("t", 60, 65), q.take(""))

		q.publish("t", 1, 65, 100)
		q.fail()
		q.awaitQueued("", 0)
	})
}

func TestOnlyTheLatestMessageOfEachTopicWaits(t *testing.T) {
	latest := []shoal.BridgeSubscription{{Filters: []string{"#"}, LatestOnly: true}}
	onEachStore(t, latest, func(t *testing.T, q *queuing) {
		const topics = 40
		round := func(n, from, to int) (list []string) {
			for i := from; i < to; i++ {
				q.publish(fmt.Sprint("t", i), packets.QoS(n%2), n, n+1)
				list = append(list, numbered(fmt.Sprint("t", i), n, n+1)...)
			}
			return list
		}
		round(1, 0, topics)
		round(2, 0, topics)
		want := round(3, 0, topics)[6:]
		want = append(want, round(5, 0, 3)...) // too few for a pass over the queue
		require.EqualValues(t, 2*topics+3, q.awaitQueued("", topics).Replaced)
		q.fail()
		want = append(want, round(7, 3, 6)...)
		consumers, err := q.broker().Consumers(t.Context())
		require.NoError(t, err)
		require.Less(t, consumers[0].Queued, 2*topics, "the replaced messages have left the store")
		require.Equal(t, want, q.take(""))
	})
}

func TestBacklogOfAQueueThatBecomesLatestOnlyIsReduced(t *testing.T) {
	all := shoal.BridgeSubscription{Filters: []string{"#"}, Buffer: 1}
	onEachStore(t, []shoal.BridgeSubscription{all}, func(t *testing.T, q *queuing) {
		q.publish("first", 1, 0, 1)
		q.publish("t", 1, 0, 60)
		latest := all
		latest.LatestOnly = true
		q.configure(latest)
		require.Equal(t, []string{"first 0", "t 59"}, q.take(""))
	})
}

func TestBridgeKeepsQueuedQoS0InOrder(t *testing.T) {
	all := []shoal.BridgeSubscription{{Filters: []string{"#"}, Buffer: 4}}
	onEachStore(t, all, func(t *testing.T, q *queuing) {
		q.publish("t", 0, 0, 10)
		q.publish("t", 1, 10, 11)
		q.publish("t", 0, 11, 20)
		q.fail()
		m, err := q.open().byName[""].Next(t.Context())
		require.NoError(t, err)
		require.Zero(t, m.QoS)
		m.Acknowledge()
		require.Equal(t, numbered("t", 1, 20), q.take(""))
	}, shoal.WithQueuedQoS0())
}

func TestRetainedMessagesEnterOneQueueOfABridge(t *testing.T) {
	onEachStore(t, []shoal.BridgeSubscription{{}}, func(t *testing.T, q *queuing) {
		for _, topic := range []string{"alarms/a", "t"} {
			m := shoal.Message{TopicName: topic, Payload: []byte("0"), QoS: 1, Retain: true}
			require.NoError(t, q.broker().Publish(t.Context(), m))
		}
		queues := twoClasses()
		queues[0].LatestOnly = true
		q.configure(queues...)
		require.Equal(t, []string{"alarms/a 0"}, q.take("urgent"))
		require.Equal(t, []string{"t 0"}, q.take(""))
	})
}

func TestSpreadBridgeKeepsQueuedQoS0(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spread := []shoal.BridgeSubscription{{Filters: []string{"#"}, Buffer: 4, Spread: true}}
		q := newQueuing(t, "", spread, []shoal.Option{shoal.WithQueuedQoS0()})
		q.publish("t", 0, 0, 20)
		q.fail()
		require.Equal(t, numbered("t", 0, 20), q.take(""))
	})
}

func discardingQueues() []shoal.BridgeSubscription {
	return []shoal.BridgeSubscription{
		{Filters: []string{"#"}, Except: map[string][]string{"#": {"ring", "latest"}}},
		{Queue: "ring", Filters: []string{"ring"}, RingBytes: 3 * 200, RingAge: time.Hour},
		{Queue: "latest", Filters: []string{"latest"}, LatestOnly: true},
	}
}

func (q *queuing) fillDiscardingQueues(from, to int) {
	q.publish("ring", 1, from, to)
	q.publish("latest", 1, from, to)
}

func (q *queuing) checkDiscardingQueues(to int) {
	require.Equal(q.t, numbered("ring", to-3, to), q.take("ring"))
	require.Equal(q.t, numbered("latest", to-1, to), q.take("latest"))
	require.Empty(q.t, q.take(""))
}

// startQueuing starts a single broker with discardingQueues.
func startQueuing(t *testing.T, place shoal.Option) *queuing {
	t.Helper()
	q := &queuing{t: t}
	q.queues.Store(new(discardingQueues()))
	b, err := shoal.New(place, shoal.WithAnonymous(), shoal.WithBridge(queuingBridge{q}),
		shoal.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	q.single = b
	return q
}

func TestQueuesOfABridgeThatStayInMemory(t *testing.T) {
	for _, place := range []shoal.Option{shoal.WithMemoryOnly(), shoal.WithStorage(memory.New())} {
		synctest.Test(t, func(t *testing.T) {
			q := startQueuing(t, place)
			q.fillDiscardingQueues(0, 20)
			q.checkDiscardingQueues(20)
		})
	}
}

func TestQueuesOfABridgeStillDiscardWhileTheirSubscriptionsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newQueuing(t, "", discardingQueues(), nil)
		require.NoError(t, q.open().byName["ring"].Close()) // the others are still connected
		q.fillDiscardingQueues(0, 20)
		q.configure(discardingQueues()...)
		q.checkDiscardingQueues(20)
	})
}

func TestQueuesOfABridgeAreInABackup(t *testing.T) {
	onEachStore(t, discardingQueues(), func(t *testing.T, q *queuing) {
		q.fillDiscardingQueues(0, 20)
		var backup bytes.Buffer
		_, err := q.broker().Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "backup")
		require.NoError(t, os.WriteFile(path, backup.Bytes(), 0o600))

		restored := newQueuing(t, "", discardingQueues(), []shoal.Option{shoal.WithRestore(path)})
		restored.fillDiscardingQueues(20, 21)
		restored.checkDiscardingQueues(21)
	})
}

func TestQueuesOfABridgeOutliveARollingRestart(t *testing.T) {
	longtest.Only(t, "it restarts each node")
	synctest.Test(t, func(t *testing.T) {
		q := &queuing{t: t, down: -1}
		q.queues.Store(new(discardingQueues()))
		q.cluster = clustertest.New(t, 3, clustertest.WithDisk(),
			clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(queuingBridge{q})}
			}))
		for i := range 3 {
			q.fillDiscardingQueues(10*i, 10*i+10)
			if q.activeNode() == i {
				q.setActive(nil)
			}
			q.cluster.Stop(i)
			q.cluster.Restart(i)
			time.Sleep(5 * time.Second)
		}
		q.fillDiscardingQueues(30, 31)
		q.checkDiscardingQueues(31)
	})
}

func TestWrongQueuesOfABridgeAreRefused(t *testing.T) {
	type queues = []shoal.BridgeSubscription
	onEachStore(t, queues{{}}, func(t *testing.T, q *queuing) {
		for want, wrong := range map[string]queues{
			"main queue is missing": {{Queue: "a"}},
			"two queues":            {{}, {Queue: "a"}, {Queue: "a"}},
			"use letters":           {{}, {Queue: "a/b"}},
			"with Spread":           {{Spread: true}, {Queue: "a"}},
			"the Inbox":             {{}, {Queue: "a", Inbox: true}},
			"negative":              {{RingAge: -1}},
			"not among the Filters": {{Except: map[string][]string{"#": {"a"}}}},
			`"a/#/b"`:               {{Filters: []string{"#"}, Except: map[string][]string{"#": {"a/#/b"}}}},
		} {
			_, err := q.open().host.SubscribeQueues(t.Context(), wrong...)
			require.ErrorIs(t, err, shoal.ErrInvalidArgument)
			require.ErrorContains(t, err, want)
		}
	})
}

func connectDevice(t *testing.T, b *shoal.Broker) *mqtttest.Client {
	t.Helper()
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V311)
	c.Send(&packets.Connect{ProtocolVersion: packets.V311, ClientID: "device"})
	c.Expect(packets.TypeConnAck)
	return c
}

// Publishing, reading and paging overlap at random. Each message is delivered or counted, once and
// in order, and the newest ones are never dropped.
func TestRingBufferAccountsForEachMessage(t *testing.T) {
	const capacity = 40
	ring := []shoal.BridgeSubscription{{Filters: []string{"#"}, RingBytes: capacity * 200}}
	onEachStore(t, ring, func(t *testing.T, q *queuing) {
		random := rand.New(rand.NewPCG(1, 2))
		sub := q.open().byName[""]
		published, delivered, last := 0, 0, -1
		for range longtest.Or(t, 60, 400) {
			n := random.IntN(2 * capacity)
			q.publish("t", packets.QoS(random.IntN(2)), published, published+n)
			published += n
			time.Sleep(time.Duration(random.IntN(3)) * 20 * time.Millisecond)
			for range min(n, random.IntN(capacity/2)) {
				m, err := sub.Next(t.Context())
				require.NoError(t, err)
				number, err := strconv.Atoi(strings.TrimSpace(string(m.Payload)))
				require.NoError(t, err)
				require.Greater(t, number, last)
				last = number
				delivered++
				m.Acknowledge()
			}
		}
		q.publish("t", 1, published, published+capacity)
		dropped := q.awaitQueued("", capacity).Dropped
		require.Equal(t, numbered("t", published, published+capacity), q.take(""))
		require.EqualValues(t, published-delivered, dropped)
	})
}

// The client is connected and acknowledges nothing, so its oldest unsent messages are in memory.
func TestStalledClientWithDropOldestKeepsItsQueueInTheStore(t *testing.T) {
	limits := shoal.Limits{QueuedMessages: 200, InFlight: 2, WhenFull: shoal.QueueDropOldest}
	synctest.Test(t, func(t *testing.T) {
		q := newQueuing(t, "", []shoal.BridgeSubscription{{}}, []shoal.Option{shoal.WithLimits(limits)})
		c := connectDevice(t, q.broker())
		c.Subscribe(1, "t")
		for i := 0; i < 1000; i += 10 {
			q.publish("t", 1, i, i+10)
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(time.Second)
		require.Greater(t, q.broker().Metrics().BacklogBytes, int64(180*200))
		for i := range 1000 {
			if i < 2 || i >= 802 {
				c.ExpectPublish("t", fmt.Sprintf("%-71d", i))
			}
		}
		c.ExpectQuiet()
	})
}

func TestClientWithDropOldestKeepsTheNewestMessagesInTheStore(t *testing.T) {
	onEachStore(t, []shoal.BridgeSubscription{{}}, func(t *testing.T, q *queuing) {
		failing := q.broker()
		if q.cluster != nil {
			failing = q.cluster.Node(q.activeNode()).Broker()
		}
		c := connectDevice(t, failing)
		c.Subscribe(1, "t")
		c.Disconnect()
		q.publish("t", 1, 0, 120)
		time.Sleep(3 * time.Second) // the session hibernates
		if q.site != nil {
			require.EqualValues(t, 50*200, failing.Metrics().BacklogBytes)
		}
		q.fail()
		q.publish("t", 1, 120, 130)
		c = connectDevice(t, q.broker())
		for i := 80; i < 130; i++ {
			c.ExpectPublish("t", fmt.Sprintf("%-71d", i))
		}
		c.ExpectQuiet()
	}, shoal.WithLimits(shoal.Limits{QueuedMessages: 50, WhenFull: shoal.QueueDropOldest}))
}

package tenants_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/tenants"
)

const sharedReadings = "$share/workers/r/#"

// handled records the messages for which the handlers of all nodes have returned nil.
type handled struct {
	mu       sync.Mutex
	payloads []string
	byID     map[[16]byte]shoal.Message
	byNode   [16]int
}

type nodeHandler func(ctx context.Context, node int, m shoal.Message) error

// subscription returns the options of each node. handle may be nil.
func (h *handled) subscription(filter string, handle nodeHandler) func(node int) []shoal.Option {
	h.byID = make(map[[16]byte]shoal.Message)
	return func(node int) []shoal.Option {
		return []shoal.Option{shoal.WithSubscription("readings", []string{filter}, func(ctx context.Context, m shoal.Message) error {
			if handle != nil {
				if err := handle(ctx, node, m); err != nil {
					return err
				}
			}
			h.mu.Lock()
			defer h.mu.Unlock()
			h.payloads = append(h.payloads, string(m.Payload))
			h.byID[m.ID()] = m
			h.byNode[node]++
			return nil
		})}
	}
}

func (h *handled) on(node int) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byNode[node]
}

func (h *handled) distinct() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.byID)
}

// await waits for exactly n messages with different IDs, and returns the payloads of all calls.
func (h *handled) await(t *testing.T, n int) []string {
	t.Helper()
	for began := time.Now(); h.distinct() < n && time.Since(began) < time.Minute; {
		time.Sleep(50 * time.Millisecond)
	}
	require.Equal(t, n, h.distinct())
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.payloads
}

// publishReadings publishes the numbers below n, with QoS 1 and 2 in turn, and returns them.
func publishReadings(t *testing.T, b *shoal.Broker, n int) (payloads []string) {
	t.Helper()
	for i := range n {
		payloads = append(payloads, fmt.Sprint(i))
		m := shoal.Message{TopicName: "r/a", QoS: packets.QoS(1 + i%2), Payload: []byte(payloads[i])}
		require.NoError(t, b.Publish(t.Context(), m))
	}
	return payloads
}

func takes(d time.Duration) nodeHandler {
	return func(ctx context.Context, _ int, _ shoal.Message) error {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
		return ctx.Err()
	}
}

// withBothFilters runs a test in virtual time, with an ordinary filter and with a shared one.
func withBothFilters(t *testing.T, fn func(t *testing.T, filter string)) {
	t.Helper()
	for name, filter := range map[string]string{"ordered": "r/#", "shared": sharedReadings} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { fn(t, filter) }) })
	}
}

// earlyBridge publishes one message as soon as it runs.
type earlyBridge struct{}

func (earlyBridge) Name() string           { return "early" }
func (earlyBridge) Bind(*shoal.BridgeHost) {}

func (earlyBridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	err := h.Publish(ctx, shoal.Message{TopicName: "r/bridge", QoS: 1})
	if err == nil {
		<-ctx.Done()
	}
	return err
}

func TestSubscriptionGetsWhatIsPublishedAtTheFirstStart(t *testing.T) {
	withBothFilters(t, func(t *testing.T, filter string) {
		var h handled
		subscription := h.subscription(filter, nil)
		options := func(node int) []shoal.Option {
			return append(subscription(node), shoal.WithBridge(earlyBridge{}), shoal.WithService(shoal.Service{
				Name: "early", HoldClients: true,
				Run: func(ctx context.Context, b *shoal.Broker, _ func(error)) error {
					return b.Publish(ctx, shoal.Message{TopicName: "r/service", QoS: 1})
				},
			}))
		}
		publishReadings(t, alone(t, options(0)...).single, 1)
		h.await(t, 3)
		threeWith(t, options)
		h.await(t, 9)
	})
}

func TestSubscriptionSpreadsSharedFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		w := threeWith(t, h.subscription(sharedReadings, func(ctx context.Context, node int, m shoal.Message) error {
			assert.Equal(t, "r/a", m.TopicName)
			assert.WithinDuration(t, time.Now(), m.Time(), time.Minute)
			m.Refuse()
			return takes(10*time.Millisecond)(ctx, node, m)
		}))
		require.ElementsMatch(t, publishReadings(t, w.broker(0), 90), h.await(t, 90))
		time.Sleep(time.Second)
		var refused uint64
		for node := range 3 {
			require.InDelta(t, 30, h.on(node), 10)
			refused += w.broker(node).Metrics().Dropped[shoal.DropRefused]
		}
		require.EqualValues(t, 90, refused)
	})
}

func TestSubscriptionLosesNothingWhileNodesComeAndGo(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	synctest.Test(t, func(t *testing.T) {
		var h handled
		w := threeWith(t, h.subscription(sharedReadings, takes(200*time.Millisecond)),
			clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
		for old := range 3 {
			publishReadings(t, w.broker(old), 100)
			added := w.cluster.Add()
			time.Sleep(time.Second)
			require.Positive(t, h.on(added), "a new node helps with the backlog")
			w.cluster.Kill(old)
			time.Sleep(5 * time.Second)
			w.cluster.Remove(old)
		}
		publishReadings(t, w.broker(3), 100)
		for node := 3; node < 6; node++ {
			w.cluster.Kill(node)
		}
		require.Less(t, h.distinct(), 400)
		for node := range 3 {
			w.cluster.Wipe(node)
			w.cluster.StartAgain(node)
		}
		h.await(t, 400)
		time.Sleep(5 * time.Second)
		var sessions int
		for node := range 3 {
			sessions += len(inventory.Of(w.broker(node)).NamedQueues())
			require.Zero(t, w.broker(node).Metrics().QueuedMessages)
		}
		require.Equal(t, 1, sessions)
	})
}

func TestSubscriptionLeavesANodeWhoseHandlerFails(t *testing.T) {
	withBothFilters(t, func(t *testing.T, filter string) {
		var h handled
		var healthy atomic.Int32
		w := threeWith(t, h.subscription(filter, func(_ context.Context, node int, _ shoal.Message) error {
			if node != int(healthy.Load()) {
				return errors.New("postgres://u:hunter22@db is down")
			}
			return nil
		}))
		var sent []string
		for node := range 3 {
			healthy.Store(int32(node))
			sent = append(sent, publishReadings(t, w.broker(0), 20)...)
			got := h.await(t, len(sent))
			if filter != sharedReadings {
				require.Equal(t, sent, got)
			}
		}
		time.Sleep(time.Second)
		problems, warnings := statusOf(t, w.broker(0))
		require.Empty(t, problems)
		require.Regexp(t, "the handler of the subscription readings on node c02 has failed.* is down", warnings)
		require.NotContains(t, warnings, "hunter22")
	})
}

func TestSubscriptionGoesOnBesideAMessageThatFailsOrHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		mended, mend := context.WithCancel(t.Context())
		defer mend()
		w := threeWith(t, h.subscription(sharedReadings, func(_ context.Context, _ int, m shoal.Message) error {
			if string(m.Payload) == "0" {
				<-mended.Done()
			}
			if string(m.Payload) == "1" && mended.Err() == nil {
				panic("slip")
			}
			return nil
		}))
		publishReadings(t, w.broker(0), 50)
		h.await(t, 48)
		time.Sleep(31 * time.Second)
		require.Regexp(t, `the handler of the subscription readings on node c0. has not returned for 3.s .*"r/a"`, problemsOf(t, w.broker(0)))
		mend()
		h.await(t, 50)
		time.Sleep(time.Second)
		require.Empty(t, problemsOf(t, w.broker(0)))
	})
}

func TestSubscriptionFinishesItsMessageInShutdown(t *testing.T) {
	withBothFilters(t, func(t *testing.T, filter string) {
		var h handled
		var brokers [3]atomic.Pointer[shoal.Broker]
		w := threeWith(t, h.subscription(filter, func(ctx context.Context, node int, m shoal.Message) error {
			assert.NoError(t, takes(700*time.Millisecond)(ctx, node, m))
			assert.NoError(t, brokers[node].Load().Publish(ctx, shoal.Message{TopicName: "done", QoS: 1}))
			return nil
		}))
		for node := range 3 {
			brokers[node].Store(w.broker(node))
		}
		for node := range 3 {
			publishReadings(t, w.broker(node), 6)
			time.Sleep(100 * time.Millisecond)
			w.cluster.Stop(node)
			require.Len(t, h.await(t, 6*(node+1)), 6*(node+1), "no message comes twice")
			w.cluster.Restart(node)
			brokers[node].Store(w.broker(node))
		}
	})
}

func TestSubscriptionDoesNotHoldUpShutdownForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limited, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		for _, ctx := range []context.Context{limited, t.Context()} {
			var h handled
			b := alone(t, h.subscription("r/#", takes(time.Hour))(0)...).single
			publishReadings(t, b, 1)
			synctest.Wait()
			require.NoError(t, b.Shutdown(ctx))
			require.Zero(t, h.distinct())
		}
	})
}

type onDisconnected func()

func (fn onDisconnected) Disconnected(shoal.DisconnectedEvent) { fn() }

func TestSubscriptionGetsWhatHooksPublishInShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		var stopping atomic.Pointer[shoal.Broker]
		gone := shoal.Message{TopicName: "r/gone", QoS: 1}
		subscription := h.subscription("r/#", nil)
		w := threeWith(t, func(node int) []shoal.Option {
			return append(subscription(node), shoal.WithHook(onDisconnected(func() {
				time.Sleep(100 * time.Millisecond)
				assert.NoError(t, stopping.Load().Publish(t.Context(), gone))
			})))
		})
		stopping.Store(w.broker(0))
		w.connect(0, "", "clean")
		w.connect(0, "", "persistent", persistent)
		w.cluster.Stop(0)
		h.await(t, 2)
		require.ErrorIs(t, stopping.Load().Publish(t.Context(), gone), shoal.ErrClosed)
	})
}

// keptOpen lets a second broker use the storage.
type keptOpen struct{ shoal.Storage }

func (keptOpen) Close() error { return nil }

func TestSubscriptionThatWasRenamedShowsInTheStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := shoal.WithStorage(keptOpen{memory.New()})
		handle := func(context.Context, shoal.Message) error { return nil }
		b := alone(t, store, shoal.WithSubscription("old", []string{"r/#"}, handle)).single
		require.NoError(t, b.Ready(t.Context()))
		require.NoError(t, b.Shutdown(t.Context()))
		b = alone(t, store, shoal.WithSubscription("new", []string{"r/#"}, handle)).single
		publishReadings(t, b, 3)
		_, warnings := statusOf(t, b)
		require.Regexp(t, `subscription old has 3 messages.*shoalctl consumers delete subscription/old`, warnings)
		require.NoError(t, b.DeleteConsumer(t.Context(), "subscription/old"))
		_, warnings = statusOf(t, b)
		require.Empty(t, warnings)
	})
}

// publishUntilRefused returns how many messages the broker has accepted.
func publishUntilRefused(ctx context.Context, t *testing.T, b *shoal.Broker, topic string, size int) (accepted int) {
	t.Helper()
	for ; accepted < 1000; accepted++ {
		err := b.Publish(ctx, shoal.Message{TopicName: topic, QoS: 1, Payload: make([]byte, size)})
		if err != nil {
			assert.ErrorContains(t, err, "publish again later")
			return accepted
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Error("no message was refused")
	return accepted
}

func TestSubscriptionConfirmsAtTheLimitOfATenant(t *testing.T) {
	var h handled
	var broker atomic.Pointer[shoal.Broker]
	options := h.subscription("$share/g/"+shoal.TenantPrefix("+")+"r", func(ctx context.Context, _ int, m shoal.Message) error {
		if broker.Load() == nil {
			return errors.New("not yet")
		}
		return broker.Load().Publish(ctx, shoal.Message{TopicName: m.TopicName + "/ok", QoS: 1})
	})(0)
	everywhere(t, setup{options: options}, func(t *testing.T, w *world) {
		broker.Store(nil)
		before := h.distinct()
		w.limit("acme", tenants.Limits{QueuedBytes: 20_000})
		device := w.connect(0, "acme", "device", persistent)
		device.Subscribe(1, "r/ok")
		n := publishUntilRefused(t.Context(), t, w.broker(0), shoal.TenantPrefix("acme")+"r", 1000)
		require.Equal(t, packets.Success, w.connect(1, "other", "device").Publish(1, "r", "1"))
		broker.Store(w.broker(2))
		h.await(t, before+n+1)
		for range n {
			require.Equal(t, "r/ok", device.Receive().TopicName)
		}
	})
}

func TestSubscriptionPublishesIntoItsOwnFullQueue(t *testing.T) {
	withBothFilters(t, func(t *testing.T, filter string) {
		var h handled
		var w *world
		full := make(chan struct{})
		subscription := h.subscription(filter, func(ctx context.Context, node int, m shoal.Message) error {
			<-full
			if strings.HasSuffix(m.TopicName, "/next") {
				return nil
			}
			next := shoal.Message{TopicName: "r/next", QoS: 1}
			return errors.Join(w.broker(node).Publish(ctx, next), w.broker(node).Publish(ctx, next))
		})
		w = threeWith(t, func(node int) []shoal.Option {
			return append(subscription(node), shoal.WithLimits(shoal.Limits{QueuedMessages: 20}))
		})
		n := publishUntilRefused(t.Context(), t, w.broker(0), "r/a", 1)
		close(full)
		h.await(t, 3*n)
	})
}

func TestSubscriptionIsRefusedBeforeItsQueueDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		var b *shoal.Broker
		accepted := make(chan int, 1)
		options := h.subscription("r/#", func(ctx context.Context, _ int, m shoal.Message) error {
			if m.TopicName == "r/a" {
				accepted <- publishUntilRefused(ctx, t, b, "r/large", 500_000)
			}
			return nil
		})(0)
		b = alone(t, append(options, shoal.WithLimits(shoal.Limits{QueuedBytes: 1 << 20}))...).single
		require.NoError(t, b.Ready(t.Context()))
		publishReadings(t, b, 1)
		n := <-accepted
		require.InDelta(t, 33<<20, n*500_000, 1<<20)
		h.await(t, 1+n)
	})
}

func TestSubscriptionConfirmsAtTheLimitOfTheBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		var w *world
		full := make(chan struct{})
		subscription := h.subscription("r/#", func(ctx context.Context, node int, _ shoal.Message) error {
			<-full
			return w.broker(node).Publish(ctx, shoal.Message{TopicName: "ok", QoS: 1})
		})
		store := disk.Open(t.TempDir()+"/store", disk.WithNoSync())
		w = alone(t, append(subscription(0), shoal.WithStorage(store), shoal.WithBacklogLimit(1<<20),
			shoal.WithLimits(shoal.Limits{QueuedBytes: 64 << 20}))...)
		absent := w.connect(0, "", "absent", persistent)
		absent.Subscribe(1, "ok")
		absent.Disconnect()
		n := publishUntilRefused(t.Context(), t, w.single, "r/a", 500_000)
		assert.GreaterOrEqual(t, w.single.Metrics().BacklogBytes, int64(1<<20))
		close(full)
		h.await(t, n)
	})
}

func TestSubscriptionGoesOnWithoutANodeThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		w := threeWith(t, h.subscription(sharedReadings, takes(200*time.Millisecond)),
			clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
		for node := range 3 {
			before := h.on((node + 2) % 3)
			publishReadings(t, w.broker(node), 80)
			w.cluster.Partition([]int{node}, []int{(node + 1) % 3, (node + 2) % 3})
			h.await(t, 80*(node+1))
			require.Greater(t, h.on((node+2)%3), before, "the node that was evicted works again")
			w.cluster.Heal()
			w.cluster.AwaitServing(node)
		}
	})
}

func TestSubscriptionLeavesDrainedNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		w := threeWith(t, h.subscription(sharedReadings, nil))
		for node := range 2 {
			require.NoError(t, w.broker(node).Drain(t.Context(), shoal.DrainOptions{}))
		}
		publishReadings(t, w.broker(2), 10)
		h.await(t, 10)
		require.Equal(t, 10, h.on(2))
	})
}

func TestSubscriptionDrainsIfItsHandlerPassesAnotherContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h handled
		var b *shoal.Broker
		full := make(chan struct{})
		options := h.subscription("r/#", func(_ context.Context, _ int, m shoal.Message) error {
			<-full
			if m.TopicName == "r/next" {
				return nil
			}
			return b.Publish(t.Context(), shoal.Message{TopicName: "r/next", QoS: 1}) //nolint:contextcheck // what is tested
		})(0)
		b = alone(t, append(options, shoal.WithLimits(shoal.Limits{QueuedMessages: 20}))...).single
		n := publishUntilRefused(t.Context(), t, b, "r/a", 1)
		close(full)
		h.await(t, 2*n)
	})
}

// Each replica is the only survivor once, and forms the cluster again. Then all of them stop.
func TestSubscriptionOutlivesClustersOfDisposableReplicas(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	withBothFilters(t, func(t *testing.T, filter string) {
		var h handled
		w := threeWith(t, h.subscription(filter, takes(100*time.Millisecond)),
			clustertest.WithSharedStorage(clustertest.NewSharedStorage()),
			clustertest.WithConfig(func(_ int, c *cluster.Config) { c.Disposable = true }))
		for survivor := range 3 {
			publishReadings(t, w.broker(survivor), 30)
			time.Sleep(250 * time.Millisecond)
			others := []int{(survivor + 1) % 3, (survivor + 2) % 3}
			for _, node := range others {
				w.cluster.Kill(node)
			}
			time.Sleep(5 * time.Second)
			w.cluster.AwaitServing(survivor)
			publishReadings(t, w.broker(survivor), 2)
			h.await(t, 32*(survivor+1))
			for _, node := range others {
				w.cluster.Restart(node)
			}
		}
		publishReadings(t, w.broker(0), 104)
		for node := range 3 {
			w.cluster.Stop(node)
		}
		require.Less(t, h.distinct(), 200)
		w.cluster.Restart(0)
		h.await(t, 200)
		time.Sleep(time.Second)
		require.Len(t, inventory.Of(w.broker(0)).NamedQueues(), 1)
		require.Zero(t, w.broker(0).Metrics().QueuedMessages)
	})
}

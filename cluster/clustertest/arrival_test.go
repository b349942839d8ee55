package clustertest_test

import (
	"bytes"
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/storage/memory"
)

// timekeeper is a bridge whose other system is unavailable until expect is called. It then records
// the time of each message. All nodes share one value.
type timekeeper struct {
	back atomic.Bool

	mu             sync.Mutex
	published, got map[string]time.Time // by payload
}

func newTimekeeper() *timekeeper {
	return &timekeeper{published: make(map[string]time.Time), got: make(map[string]time.Time)}
}

func (*timekeeper) Name() string           { return "timekeeper" }
func (*timekeeper) Bind(*shoal.BridgeHost) {}

func (k *timekeeper) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx,
		shoal.BridgeSubscription{Filters: []string{"t/#"}, QoS: 1, Buffer: 2})
	if err != nil {
		return err
	}
	for !k.back.Load() && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}
	for ctx.Err() == nil {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		k.mu.Lock()
		k.got[string(m.Payload)] = m.Time()
		k.mu.Unlock()
		m.Acknowledge()
	}
	return nil
}

// options make the broker keep some of the messages in memory, and the others in its store.
func (k *timekeeper) options(int) []shoal.Option {
	return []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(k), shoal.WithBacklogWindow(4)}
}

// publish publishes n messages within a few seconds.
func (k *timekeeper) publish(t *testing.T, b *shoal.Broker, n int, retain bool) {
	t.Helper()
	for range n {
		payload := strconv.Itoa(len(k.published))
		k.published[payload] = time.Now()
		require.NoError(t, b.Publish(t.Context(),
			shoal.Message{TopicName: "t/" + payload, Payload: []byte(payload), QoS: 1, Retain: retain}))
		time.Sleep(100 * time.Millisecond)
	}
}

// await lets the bridge take the messages, and returns their times.
func (k *timekeeper) await(t *testing.T) map[string]time.Time {
	t.Helper()
	k.back.Store(true)
	require.Eventually(t, func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return len(k.got) == len(k.published)
	}, 2*time.Minute, 100*time.Millisecond)
	return k.got
}

// expect requires that each message has the time at which it was published.
func (k *timekeeper) expect(t *testing.T) {
	t.Helper()
	for payload, got := range k.await(t) {
		require.WithinDuration(t, k.published[payload], got, 5*time.Millisecond, payload)
	}
}

// awaitLevel5 waits for the level, which a new cluster may reach just after it has started to
// serve.
func awaitLevel5(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	for i := range c.Nodes() {
		require.Eventually(t, func() bool { return c.Node(i).Status().Level >= 5 }, time.Minute,
			time.Millisecond)
	}
}

func TestTimeOfArrivalTravelsWithTheMessage(t *testing.T) {
	frequentSnapshots := clustertest.WithConfig(func(_ int, c *cluster.Config) {
		c.SnapshotEntries = 8
	})
	faults := map[string]func(c *clustertest.Cluster, owner int){
		"restart": func(c *clustertest.Cluster, owner int) {
			c.Kill(owner)
			c.Restart(owner)
		},
		"failover": (*clustertest.Cluster).Kill,
		"move":     (*clustertest.Cluster).Stop,
		"restart of all": func(c *clustertest.Cluster, _ int) {
			for _, step := range []func(int){c.Kill, c.StartAgain, c.AwaitServing} {
				for i := range c.Nodes() {
					step(i)
				}
			}
		},
	}
	for store, quick := range map[string]string{"log": "restart", "shared": "move"} {
		for name, fault := range longtest.Cases(t, faults, quick) {
			t.Run(store+"/"+name, func(t *testing.T) {
				k := newTimekeeper()
				opts := []clustertest.Option{
					clustertest.WithBroker(k.options), clustertest.WithDisk(), frequentSnapshots,
				}
				if store == "shared" {
					opts = append(opts, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
				}
				bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
					awaitLevel5(t, c)
					owner := at(t, c)
					k.publish(t, c.Node(owner).Broker(), 10, false)
					k.publish(t, c.Node((owner+1)%3).Broker(), 10, false)
					fault(c, owner)
					k.expect(t)
				}, opts...)
			})
		}
	}
}

func TestTimeOfArrivalOfAMessageForAFailedNode(t *testing.T) {
	k := newTimekeeper()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		awaitLevel5(t, c)
		owner := at(t, c)
		c.Kill(owner)
		k.publish(t, c.Node((owner+1)%3).Broker(), 1, false)
		k.expect(t)
	}, clustertest.WithBroker(k.options))
}

// startSingle starts a single broker, and returns when its bridge, if any, has its session.
func startSingle(t *testing.T, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly())...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	time.Sleep(time.Second)
	return b
}

// reopened is a store that outlives its broker. It has none of the optional methods.
type reopened struct{ shoal.Storage }

func (reopened) Close() error { return nil }

func TestTimeOfArrivalAfterTheRestartOfASingleBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newTimekeeper()
		store := shoal.WithStorage(reopened{memory.New()})
		b := startSingle(t, shoal.WithAnonymous(), store)
		k.publish(t, b, 3, true)
		require.NoError(t, b.Shutdown(t.Context()))
		b = startSingle(t, append(k.options(0), store)...)
		k.publish(t, b, 10, false)
		require.NoError(t, b.Shutdown(t.Context()))
		b = startSingle(t, append(k.options(0), store)...)
		k.expect(t)
		for m, err := range b.RetainedMessages(t.Context(), shoal.RetainedQuery{Filter: "t/0"}) {
			require.NoError(t, err)
			require.WithinDuration(t, k.published["0"], time.Now().Add(-m.Age), 5*time.Millisecond)
		}
		require.NoError(t, b.Shutdown(t.Context()))
	})
}

func TestTimeOfArrivalInABackup(t *testing.T) {
	k := newTimekeeper()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		b := startSingle(t, k.options(0)...)
		k.publish(t, b, 10, false)
		var file bytes.Buffer
		_, err := b.Backup(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		require.NoError(t, b.Shutdown(t.Context()))
		_, err = c.Node((at(t, c)+1)%3).Broker().Restore(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		k.expect(t)
	}, clustertest.WithBroker(k.options))
}

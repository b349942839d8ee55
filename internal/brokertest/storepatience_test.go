package brokertest

import (
	"context"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// countedCommits counts the calls of Commit.
type countedCommits struct {
	*gated
	mu    sync.Mutex
	count int
	bytes uint64 // of the last
}

func (c *countedCommits) Commit(ctx context.Context, ops []shoal.Op) error {
	c.mu.Lock()
	c.count++
	c.bytes = 0
	for i := range ops {
		c.bytes += uint64(100 + len(ops[i].Space) + len(ops[i].Key) + len(ops[i].Value))
	}
	c.mu.Unlock()
	return c.gated.Commit(ctx, ops)
}

func (c *countedCommits) lastBytes() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.bytes
}

func (c *countedCommits) tried() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count
}

// If the store fails, the pause between two attempts grows, whatever changes.
func TestFailingStoreIsLeftInPeace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &countedCommits{gated: &gated{Store: memory.New()}}
		b := start(t, shoal.WithStorage(store))
		fails(t, b, store.gated)
		before := store.tried()
		for range 600 {
			connect(t, b, "x").Close()
			c, _ := connectWith(t, b, lasting("y", true))
			c.Close()
			time.Sleep(100 * time.Millisecond)
		}
		require.Less(t, store.tried()-before, 80, "in a minute")
		require.Greater(t, store.tried()-before, 40)
	})
}

// A store that does not respond is treated like one that fails, and nothing waits for ever.
func TestHangingStoreIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		log := new(logLines)
		b := start(t, shoal.WithStorage(store), shoal.WithLogger(log.logger()))
		kept, _ := connectWith(t, b, lasting("kept", true))
		kept.Subscribe(1, "t")
		synctest.Wait()
		gate := make(chan struct{})
		store.set(gate, nil)
		began := time.Now()
		require.Error(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "t", QoS: 1,
			Payload: []byte("first"),
		}))
		require.Less(t, time.Since(began), time.Minute)
		began = time.Now()
		require.Error(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "t", QoS: 1,
			Payload: []byte("refused"),
		}))
		require.Zero(t, time.Since(began))
		kept.ExpectPublish("t", "first")
		store.set(nil, nil)
		close(gate)
		time.Sleep(time.Second)
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "t", QoS: 1,
			Payload: []byte("last"),
		}))
		kept.ExpectPublish("t", "last")
		require.Len(t, log.with("the store fails"), 1)
		require.Len(t, log.with("the store works again"), 1)
	})
}

// While a store does not respond, clients still get answers. A session that began before can end.
func TestClientsAreServedWhileTheStoreHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		kept, _ := connectWith(t, b, lasting("kept", true))
		kept.Subscribe(1, "t")
		gate := make(chan struct{})
		store.set(gate, nil)
		defer close(gate)
		require.Error(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
		for range 3 {
			began := time.Now()
			_, _ = connectWith(t, b, lasting("kept", true))
			require.Less(t, time.Since(began), 5*time.Second)
			time.Sleep(time.Minute)
		}
	})
}

// unreachable is a Storage whose server does not answer for some time.
type unreachable struct {
	*memory.Store
	is atomic.Bool
}

func (u *unreachable) Commit(ctx context.Context, ops []shoal.Op) error {
	if u.is.Load() {
		time.Sleep(10 * time.Second)
		return context.DeadlineExceeded
	}
	return u.Store.Commit(ctx, ops)
}

// While each attempt to reach the store takes long, clients do not wait for the next one.
func TestClientsAreServedWhileTheStoreIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &unreachable{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		kept, _ := connectWith(t, b, lasting("kept", true))
		kept.Subscribe(1, "t")
		store.is.Store(true)
		defer store.is.Store(false)
		require.Error(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
		for range 10 {
			began := time.Now()
			_, _ = connectWith(t, b, lasting("kept", true))
			require.Less(t, time.Since(began), time.Second)
			time.Sleep(3 * time.Second)
		}
	})
}

// While the store fails, the journal has a limited size. When the store works again, it gets the
// current state.
func TestJournalOfAFailingStoreIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithStorage(store))
		fails(t, b, store)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		payload := make([]byte, 1<<20)
		for i := range 300 {
			payload[0] = byte(i)
			topic := "same"
			if i%2 == 0 {
				topic = strconv.Itoa(i) // retained by name, each larger than its turn
			}
			_ = b.Publish(t.Context(), shoal.Message{
				TopicName: topic, Retain: true,
				Payload: payload,
			})
			time.Sleep(time.Second)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		require.Less(t, int64(after.HeapAlloc)-int64(before.HeapAlloc), int64(200<<20))
		dropped := b.Metrics().Dropped[shoal.DropStoreAway]
		require.Greater(t, dropped, uint64(50))
		lasts := dial(t, b, packets.V5)
		require.Equal(t, packets.ServerUnavailable,
			lasts.TryConnect(lasting("new", true)).ReasonCode, "nothing more can be kept")
		connect(t, b, "clean").Disconnect()
		store.set(nil, nil)
		time.Sleep(5 * time.Second)
		connectWith(t, b, lasting("new", true))
		now, err := b.Retained("#")
		require.NoError(t, err)
		stop(t, b)
		b = start(t, shoal.WithStorage(store))
		restored, err := b.Retained("#")
		require.NoError(t, err)
		require.ElementsMatch(t, now, restored)
	})
}

// While the store fails, further subscriptions, connections and acknowledgements do not need more
// and more memory.
func TestChangesOfAFailingStoreAreCompacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &countedCommits{gated: &gated{Store: memory.New()}}
		b := start(t, shoal.WithStorage(store))
		fails(t, b, store.gated)
		will := make([]byte, 32<<10)
		round := func(n int) (bytes uint64) {
			for range n {
				c, _ := connectWith(t, b, &packets.Connect{
					ClientID: "x", Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(60))},
					Will: &packets.Will{TopicName: "w", Payload: will},
				})
				code := c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "t", QoS: 1}}}).ReasonCodes[0]
				require.Equal(t, packets.ImplementationSpecificError, code)
				c.Disconnect()
				require.NoError(t, b.Publish(t.Context(),
					shoal.Message{TopicName: "same", Retain: true, Payload: will}))
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(10 * time.Second)
			return store.lastBytes()
		}
		first := round(100)
		require.Less(t, round(1000), first+200<<10)
	})
}

package brokertest

import (
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
)

// replicatedServer is a store whose server lacks a replica when the test says so.
type replicatedServer struct {
	*memory.Store
	lacksReplica atomic.Bool
}

func (*replicatedServer) Paged(shoal.Storage) bool { return true }

func (s *replicatedServer) Degraded() string {
	if s.lacksReplica.Load() {
		return "a replica is missing"
	}
	return ""
}

func TestCopiesForADegradedStoreAreLimitedAndReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, size, sessions, messages = 2 << 30, 512 << 10, 100, 8
		store := &replicatedServer{Store: memory.New()}
		b := start(t, shoal.WithStorage(store), shoal.WithMemoryLimit(limit))
		for i := range sessions {
			subscribeAndLeave(t, b, strconv.Itoa(i), 1, "t")
		}
		var published int64 // a message counts for each session
		inMemoryAfter := func(d time.Duration) int64 {
			time.Sleep(d)
			return published - b.Metrics().BacklogBytes
		}
		store.lacksReplica.Store(true)
		for i := range messages {
			m := shoal.Message{TopicName: "t", QoS: 1, Payload: make([]byte, size)}
			require.NoError(t, b.Publish(t.Context(), m))
			published += size * sessions
			if i < 4 {
				require.Equal(t, published, inMemoryAfter(2*time.Minute))
			}
			require.Less(t, inMemoryAfter(time.Second), int64(limit/8))
		}
		require.Empty(t, b.Metrics().Dropped)
		status, err := b.ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Equal(t, shoal.HealthDegraded, status.Health)

		store.lacksReplica.Store(false)
		require.Positive(t, inMemoryAfter(30*time.Second), "the broker may have to write them again")
		require.LessOrEqual(t, inMemoryAfter(time.Minute), int64(0))
	})
}

func TestALongQueueKeepsAsManyCopiesAsFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, size, sessions, messages = 2 << 30, 128 << 10, 8, 400
		store := &replicatedServer{Store: memory.New()}
		b := start(t, shoal.WithStorage(store), shoal.WithMemoryLimit(limit))
		for i := range sessions {
			subscribeAndLeave(t, b, strconv.Itoa(i), 1, "t")
		}
		store.lacksReplica.Store(true)
		var published int64 // a message counts for each session
		for range messages {
			m := shoal.Message{TopicName: "t", QoS: 1, Payload: make([]byte, size)}
			require.NoError(t, b.Publish(t.Context(), m))
			published += size * sessions
			time.Sleep(time.Second)
			copies := published - b.Metrics().BacklogBytes
			require.Less(t, copies, int64(limit/8))
			require.GreaterOrEqual(t, copies, min(published, limit/8*95/100))
		}
	})
}

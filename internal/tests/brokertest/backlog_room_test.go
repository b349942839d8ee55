package brokertest

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/memory"
)

// sharedServer is a store whose server has as much memory left as the test says.
type sharedServer struct {
	*memory.Store
	free atomic.Int64
}

func (s *sharedServer) FreeMemory() int64 { return s.free.Load() }

func (*sharedServer) Paged(shoal.Storage) bool { return true }

// A queue is cut short so that it does not fill the store. That is pointless if others fill it.
func TestQueueLosesNothingWhenOthersTakeTheRoom(t *testing.T) {
	const size, messages = 100_000, 40
	for name, c := range map[string]struct {
		before, takenByOthers int64
		kept                  int
	}{
		"by others":    {1 << 30, 1<<30 - 2*messages*size, messages},
		"by the queue": {2 * messages * size, 0, messages / 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &sharedServer{Store: memory.New()}
				store.free.Store(c.before)
				b := start(t, shoal.WithStorage(store))
				away, _ := connectWith(t, b, persistent("away", true))
				away.Subscribe(1, "t")
				away.Disconnect()
				synctest.Wait()
				for i := range messages {
					m := shoal.Message{TopicName: "t", QoS: 1, Payload: make([]byte, size)}
					require.NoError(t, b.Publish(t.Context(), m))
					store.free.Add(-size)
					if i == 1 {
						store.free.Add(-c.takenByOthers)
					}
				}
				require.InDelta(t, c.kept, b.Metrics().QueuedMessages, 1)
			})
		})
	}
}

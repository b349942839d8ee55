package behaviour_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// slowStore lets each commit take a time, and counts the bytes of the values.
type slowStore struct {
	shoal.Storage
	delay, written atomic.Int64
}

func (s *slowStore) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(time.Duration(s.delay.Load()))
	for _, op := range ops {
		s.written.Add(int64(len(op.Value)))
	}
	return s.Storage.Commit(ctx, ops)
}

// The members of a group complete no QoS 2 message while a commit lasts. If they counted as stalled
// then, their queues would go from one to the next, and each move would make the next commit longer.
func TestSlowStoreMovesNoMessagesOfAGroup(t *testing.T) {
	const members, messages, size = 6, 1200, 1000
	synctest.Test(t, func(t *testing.T) {
		store := &slowStore{Storage: memory.New()}
		s := &site{world: world{t: t}, store: store, options: func(int) []shoal.Option {
			return []shoal.Option{shoal.WithAnonymous()}
		}}
		s.startAlone()
		var all []*mqtttest.Client
		for i := range members {
			all = append(all, s.client(0, fmt.Sprint("member", i), "u"))
			all[i].Subscribe(2, "$share/g/work")
			all[i].Manual = true
		}
		for range messages {
			require.NoError(t, s.single.Publish(t.Context(),
				shoal.Message{TopicName: "work", Payload: make([]byte, size), QoS: 2}))
		}
		synctest.Wait()
		store.written.Store(0)
		store.delay.Store(int64(20 * time.Second))
		// The members start to answer one after another, and then wait for their PUBRELs.
		for _, c := range all {
			for range 20 {
				c.Send(&packets.PubRec{PacketID: c.NextPublish().PacketID})
			}
			time.Sleep(300 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		store.delay.Store(0)
		time.Sleep(9 * time.Second)
		require.Less(t, store.written.Load(), int64(messages*size/10))
	})
}

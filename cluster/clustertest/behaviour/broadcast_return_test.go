package behaviour_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// measuredStore takes some time for each commit, and notes the size of the largest one.
type measuredStore struct {
	shoal.Storage
	takes   time.Duration
	largest atomic.Int64
}

func (s *measuredStore) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(s.takes)
	s.largest.Store(max(s.largest.Load(), int64(len(ops))))
	return s.Storage.Commit(ctx, ops)
}

// Each change of another client waits for the commit in progress.
func TestFleetThatReturnsToBroadcastsKeepsCommitsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const missed = 500
		store := &measuredStore{Storage: memory.New(), takes: 10 * time.Millisecond}
		w := singleWith(t, withRules(shoal.WithStorage(store))())
		w.leaveDevices()
		w.publish(0, "all", mqtt.Numbered(missed)...)
		store.largest.Store(0)
		oneAtATime := func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some[uint16](1) }
		var wg sync.WaitGroup
		for i := range fanout.ManyRecipients {
			wg.Go(func() {
				c := w.connect(0, fmt.Sprint("d", i), oneAtATime)
				require.Equal(t, mqtt.Numbered(1)[0], string(c.Receive().Payload))
			})
		}
		wg.Wait()
		require.Greater(t, int(store.largest.Load()), missed)
		require.Less(t, int(store.largest.Load()), 3*missed)
	})
}

// With a commit and a pause for every second device, the last ones would wait beyond the
// ConnectTimeout.
func TestFleetReturnsToBroadcastsInTimeOnASlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &measuredStore{Storage: memory.New(), takes: 150 * time.Millisecond}
		w := singleWith(t, withRules(shoal.WithStorage(store))())
		w.leaveDevices()
		w.publish(0, "all", mqtt.Numbered(130)...)
		var wg sync.WaitGroup
		for i := range fanout.ManyRecipients {
			wg.Go(func() {
				require.Equal(t, mqtt.Numbered(1)[0], string(w.connect(0, fmt.Sprint("d", i)).Receive().Payload))
			})
		}
		wg.Wait()
	})
}

func TestRefusedSendLeavesTheBroadcastsInTheList(t *testing.T) {
	longtest.SingleIfQuick(t)
	withLists(t, withRules(), func(t *testing.T, w *operated) {
		w.leaveDevices()
		w.publish(0, "all", mqtt.Numbered(100)...)
		err := w.node(0).Send(t.Context(), "d0", shoal.Message{TopicName: "d0"})
		require.ErrorIs(t, err, shoal.ErrNotConnected)
		require.Equal(t, 100, w.queuedOn(1))
	})
}

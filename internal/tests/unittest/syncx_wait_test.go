package unittest

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

func TestNotifyNeverBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wake := make(chan struct{}, 1)
		for range 2 {
			syncx.Notify(wake)
			syncx.Notify(wake)
			require.Len(t, wake, 1)
			<-wake
		}
	})
}

func TestSleepEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		require.True(t, syncx.Sleep(ctx, time.Second))
		require.Equal(t, time.Second, time.Since(began))
		require.False(t, syncx.Sleep(ctx, time.Hour))
		require.Equal(t, time.Minute, time.Since(began))
		require.False(t, syncx.Sleep(ctx, 0))
	})
}

// Each waiter checks its condition after each change, and returns when it holds or its context ends.
func TestBroadcastWakesAllWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var (
			b     syncx.Broadcast
			mu    sync.Mutex
			value int
		)
		set := func(v int) {
			mu.Lock()
			value = v
			b.WakeAll()
			mu.Unlock()
			synctest.Wait()
		}
		set(0) // nobody waits yet

		ctx, cancel := context.WithCancel(t.Context())
		results := make(chan error, 4)
		for _, want := range []int{0, 2, 2, 3} {
			go func() { results <- b.Until(ctx, &mu, func() bool { return value >= want }) }()
		}
		synctest.Wait()
		require.Len(t, results, 1)
		set(1)
		require.Len(t, results, 1)
		set(2)
		require.Len(t, results, 3)
		for range 3 {
			require.NoError(t, <-results)
		}
		cancel()
		require.ErrorIs(t, <-results, context.Canceled)
	})
}

// Items that are added while a batch is handled form the next batch, in their order.
func TestBatcherCollectsWhileABatchIsHandled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := syncx.NewBatcher[int]()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var batches [][]int
		var handler sync.WaitGroup
		handler.Go(func() {
			for b.Wait(ctx) {
				batches = append(batches, b.Take())
				time.Sleep(time.Second)
			}
		})
		for i := range 4 {
			b.Add(i)
			synctest.Wait()
		}
		handler.Wait()
		require.Equal(t, [][]int{{0}, {1, 2, 3}}, batches)
		require.Empty(t, b.Take())
	})
}

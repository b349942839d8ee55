package unittest

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// TestOneHolderAtATime checks that only one goroutine at a time has the lock.
func TestOneHolderAtATime(t *testing.T) {
	var (
		m  = syncx.NewMutex()
		n  int
		wg sync.WaitGroup
	)
	for range 100 {
		wg.Go(func() {
			for range 1000 {
				m.Lock()
				n++
				m.Unlock()
			}
		})
	}
	wg.Wait()
	require.Equal(t, 100_000, n)
}

// TestWhoWaitsLongIsNotGivenTheLock checks that a goroutine that has released the lock can get it
// again at once, however long others have waited, and that the others get it later.
func TestWhoWaitsLongIsNotGivenTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := syncx.NewMutex()
		m.Lock()
		done := make(chan struct{})
		go func() {
			defer close(done)
			m.Lock()
			defer m.Unlock()
		}()
		synctest.Sleep(time.Second)
		m.Unlock()
		released := time.Now()
		m.Lock()
		require.Zero(t, time.Since(released))
		m.Unlock()
		<-done
	})
}

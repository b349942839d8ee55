package program

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSmallHeapsAreCollectedLessOften(t *testing.T) {
	for _, c := range []struct {
		live uint64
		gogc int
	}{
		{0, 400},
		{4 << 20, 400},
		{16 << 20, 300},
		{20 << 20, 200},
		{32 << 20, 100},
		{1 << 30, 100},
	} {
		require.Equal(t, c.gogc, gogc(c.live), "with %d bytes in use", c.live)
	}
}

func TestAfterEachCollectionIsCalledAgain(t *testing.T) {
	called := make(chan struct{}, 100)
	afterEachCollection(func() {
		select {
		case called <- struct{}{}:
		default:
		}
	})
	for range 3 {
		require.Eventually(t, func() bool {
			runtime.GC()
			select {
			case <-called:
				return true
			default:
				return false
			}
		}, 10*time.Second, time.Millisecond)
	}
	require.Positive(t, heapInUse())
}

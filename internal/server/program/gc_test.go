package program

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/memory"

	"github.com/shoalmq/shoal/internal/testkit/timelimit"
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
		{640 << 20, 100},
		{1 << 30, 60},
		{8 << 30, 25},
	} {
		require.Equal(t, c.gogc, gogc(c.live, c.live), "with %d bytes in use", c.live)
	}
}

func TestHeapWithFewPointersGrowsLess(t *testing.T) {
	const mb = 1 << 20
	require.Equal(t, 100, gogc(60*mb, mb))
	require.Equal(t, 100, gogc(500*mb, 250*mb))
	require.Equal(t, 40, gogc(500*mb, 100*mb))
	require.Equal(t, 25, gogc(500*mb, 10*mb))
}

func TestAfterEachCollectionIsCalledAgain(t *testing.T) {
	called := make(chan struct{}, 100)
	memory.AfterEachCollection(func() {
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
		}, timelimit.Of(10*time.Second), time.Millisecond)
	}
	require.Positive(t, heapInUse())
}

func TestMemoryIsReleasedOnceAfterABurst(t *testing.T) {
	const mb = 1 << 20
	var b bursts
	var allocated uint64
	for _, step := range []struct {
		what       string
		more, live uint64
		ended      bool
	}{
		{"idle", 0, mb, false},
		{"a small burst", 4 * mb, mb, false},
		{"is not worth a collection", 0, mb, false},
		{"a large burst", 100 * mb, 40 * mb, false},
		{"continues", mb, 40 * mb, false},
		{"and ends", 1000, 40 * mb, true},
		{"only once", 1000, 40 * mb, false},
		{"the same burst", 100 * mb, 4000 * mb, false},
		{"is small for a large heap", 0, 4000 * mb, false},
	} {
		allocated += step.more
		require.Equal(t, step.ended, b.ended(allocated, step.live), step.what)
	}
}

// While a large fleet connects, the work has short pauses, and allocates little for its heap.
func TestLargeHeapIsNotCollectedDuringWork(t *testing.T) {
	const mb, live = 1 << 20, 1500 << 20
	var b bursts
	var allocated uint64
	for i := range 1000 {
		allocated += uint64(i%4) * 3 * mb
		require.False(t, b.ended(allocated, live), "interval %d", i)
	}
	for i := range 20 {
		require.False(t, b.ended(allocated, live), "the node has waited for %d intervals", i)
	}
	ends := 0
	for range 1000 { // a trickle is no burst, however long it lasts
		allocated += mb
		if b.ended(allocated, live) {
			ends++
		}
	}
	require.Equal(t, 1, ends)
}

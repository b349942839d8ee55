package memory

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Nearly every broker has a limit, and most stay far below it. Measuring would wake an idle process
// many times a second, and slow down each test with the fake time of testing/synctest. So a Budget
// has no timer until the process is large enough to need one.
//
// The garbage collector tells how large the process is. But its goroutines must not touch a channel
// of a synctest bubble. So they only store a number, and the next caller of the Budget starts the
// measurements.

// needShare is the limit divided by the size of the process from which the Budget measures.
const needShare = 8

// reach is the size in bytes to which the process can grow before the next garbage collection.
var reach atomic.Uint64

func updateReach() { reach.Store(max(Used(), Metric("/gc/heap/goal:bytes"))) }

var followReach = sync.OnceFunc(func() { AfterEachCollection(updateReach) })

// AfterEachCollection calls f after each garbage collection, on a goroutine of the runtime.
func AfterEachCollection(f func()) {
	type garbage struct{ _ *int } // with a pointer, it has its own memory
	runtime.AddCleanup(new(garbage), func(f func()) {
		f()
		AfterEachCollection(f)
	}, f)
}

// isNeeded reports whether the Budget measures, and starts the measurements if they are due.
func (b *Budget) isNeeded() bool {
	if b.measures.Load() {
		return true
	}
	limit := b.limit.Load()
	if limit == 0 || reach.Load() < limit/needShare {
		return false
	}
	if !b.measures.Swap(true) {
		close(b.needed)
	}
	return true
}

// AwaitNeed waits until the process has come near enough to a limit that the memory must be
// watched. It returns false if ctx ends first.
func (b *Budget) AwaitNeed(ctx context.Context) bool { return syncx.Await(ctx, b.needed) == nil }

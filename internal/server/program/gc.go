package program

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/memory"
)

const (
	// leastHeap is the size in bytes to which the heap may grow before the next garbage collection,
	// even if little of it is in use. With Go's default, a broker that has only a few messages in
	// its queues collects garbage many times a second.
	leastHeap = 64 << 20
	// defaultGOGC is Go's default: the heap may grow by as much as is in use.
	defaultGOGC = 100
	highestGOGC = 400
	// A collection takes time for the objects that have pointers, and little for records and
	// payloads. So a heap grows by at most growthPerScanned times the bytes of those objects, and
	// by at most mostGrowth bytes. But it may always grow by lowestGOGC percent.
	growthPerScanned = 2
	mostGrowth       = 640 << 20
	lowestGOGC       = 25
)

// adjustGOGC sets GOGC after each garbage collection, so that a small heap can grow to leastHeap,
// and a large one does not double. It does nothing if the environment sets GOGC, or if the memory
// limit of the process is low.
func adjustGOGC(limit int64) {
	if os.Getenv("GOGC") != "" || limit < 8*leastHeap {
		return
	}
	current := defaultGOGC
	memory.AfterEachCollection(func() {
		if next := gogc(heapInUse(), heapToScan()); next != current {
			debug.SetGCPercent(next)
			current = next
		}
	})
}

// stopHeapProfile ends the sampling of allocations, which records a stack for nearly every large
// message.
var stopHeapProfile = sync.OnceFunc(func() { runtime.MemProfileRate = 0 })

// gogc returns the value of GOGC for a heap of which live bytes are in use, and scanned bytes have
// pointers. It changes in steps, because each change stops the program for a moment.
func gogc(live, scanned uint64) int {
	growth := min(max(growthPerScanned*scanned, leastHeap), mostGrowth)
	if growth < live {
		return int(max(growth*10/live*10, lowestGOGC))
	}
	free := int64(leastHeap) - int64(live) //nolint:gosec // no heap has 2^63 bytes
	percent := free * 100 / int64(max(live, 1)) / 50 * 50
	return int(min(max(percent, defaultGOGC), highestGOGC))
}

// heapInUse returns the bytes that the last garbage collection has found in use.
func heapInUse() uint64 { return memory.Metric("/gc/heap/live:bytes") }

// heapToScan returns the bytes of the heap in which a garbage collection looks for pointers.
func heapToScan() uint64 { return memory.Metric("/gc/scan/heap:bytes") }

// After a burst of work, such as a fleet that connects, the heap is up to twice as large as what is
// in use. Go keeps that memory for the next burst, however long the program is idle.
const (
	// burstInterval is the time between two looks at the allocations.
	burstInterval = 500 * time.Millisecond
	// A burst has allocated at least leastBurst bytes, and a quarter of what is in use. This limits
	// the processor time of the additional collections.
	leastBurst = 8 << 20
	// An interval is quiet if it has allocated less than quietBytes, and a 1024th of what is in
	// use.
	quietBytes = 256 << 10
	// A burst has ended after one quiet interval, and quietPerLargeHeap more for each largeHeap
	// bytes in use. A node that waits for another node is quiet too. To collect a large heap and
	// return its memory would make it slow just when the work goes on.
	largeHeap         = 128 << 20
	quietPerLargeHeap = 4
)

// bursts finds the ends of bursts.
type bursts struct {
	lastLook uint64 // the bytes allocated since the program began
	size     uint64 // the bytes allocated since the last end, in intervals that were not quiet
	quiet    uint64 // the number of quiet intervals in a row
}

// ended reports whether a burst has ended since the last call.
func (b *bursts) ended(allocated, live uint64) bool {
	more := allocated - b.lastLook
	b.lastLook = allocated
	if more >= quietBytes+live/1024 {
		b.size += more
		b.quiet = 0
		return false
	}
	b.quiet++
	if b.quiet <= live/largeHeap*quietPerLargeHeap || b.size < leastBurst+live/4 {
		return false
	}
	b.size = 0
	return true
}

// releaseAfterBursts returns unused memory to the operating system after each burst, until stop is
// called. It does nothing if the environment sets GOGC.
func releaseAfterBursts() (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		var b bursts
		for tick := time.Tick(burstInterval); ; {
			select {
			case <-stopping:
				return
			case <-tick:
			}
			live := heapInUse()
			if !b.ended(memory.Metric("/gc/heap/allocs:bytes"), live) {
				continue
			}
			if live < largeHeap {
				runtime.GC() // a sync.Pool is empty only after the second collection
			}
			debug.FreeOSMemory()
		}
	}()
	return func() {
		close(stopping)
		<-stopped
	}
}

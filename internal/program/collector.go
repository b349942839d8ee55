package program

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	// leastHeap is the size in bytes to which the heap may grow before the next garbage collection,
	// even if little of it is in use. With Go's default, a broker that has only a few messages in
	// its queues collects garbage many times a second.
	leastHeap = 64 << 20
	// defaultGOGC is Go's default: the heap may grow by as much as is in use.
	defaultGOGC = 100
	highestGOGC = 400
)

// collectLess sets GOGC after each garbage collection, so that the heap can grow to leastHeap. It
// does nothing if the environment sets GOGC, or if the memory limit of the process is low.
func collectLess() {
	if os.Getenv("GOGC") != "" || debug.SetMemoryLimit(-1) < 8*leastHeap {
		return
	}
	current := defaultGOGC
	afterEachCollection(func() {
		if next := gogc(heapInUse()); next != current {
			debug.SetGCPercent(next)
			current = next
		}
	})
}

// gogc returns the value of GOGC for a heap of which live bytes are in use. It is a multiple of 50,
// because each change stops the program for a moment.
func gogc(live uint64) int {
	free := int64(leastHeap) - int64(live) //nolint:gosec // no heap has 2^63 bytes
	percent := free * 100 / int64(max(live, 1)) / 50 * 50
	return int(min(max(percent, defaultGOGC), highestGOGC))
}

// heapInUse returns the bytes that the last garbage collection has found in use.
func heapInUse() uint64 {
	live := [1]metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live[:])
	return live[0].Value.Uint64()
}

// afterEachCollection calls f after each garbage collection, on the goroutine of the finalizers.
func afterEachCollection(f func()) {
	type garbage struct{ _ *int } // with a pointer, it has its own memory
	var again func(*garbage)
	again = func(g *garbage) {
		f()
		runtime.SetFinalizer(g, again)
	}
	runtime.SetFinalizer(new(garbage), again)
}

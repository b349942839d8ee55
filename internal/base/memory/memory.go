// Package memory watches the memory of the process, so that the broker can refuse load before the
// kernel kills the process. It also finds the memory limit of a container.
package memory

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// Budget is a limit for the memory of the process.
type Budget struct {
	limit uint64
	used  func() uint64
	free  func()
	now   atomic.Uint64
	over  atomic.Bool
	// wanted is the number of bytes for which there was no room since the last measurement.
	wanted atomic.Uint64
	asked  time.Time // when the garbage collector was last run

	live      func() uint64 // see reserve.go
	expected  atomic.Int64  // see Expect
	inReserve atomic.Bool
	recount   atomic.Bool // something was refused because of inReserve
}

const (
	// interval is the time between two measurements.
	interval = 20 * time.Millisecond
	// freeInterval is the shortest time between two runs of the garbage collector.
	freeInterval = time.Second
	// Load is refused when the memory reaches highShare percent of the limit, until it is below
	// lowShare percent. The rest of the limit is for messages that are on their way, and for the
	// garbage collector.
	highShare = 90
	lowShare  = 85
)

// New returns a Budget of limit bytes. For 0 it returns nil, which means no limit.
func New(limit int64) *Budget {
	if limit <= 0 {
		return nil
	}
	return NewOf(uint64(limit), Used, debug.FreeOSMemory).WithLive(liveHeap)
}

// NewOf is New with functions instead of the Go runtime: used returns the memory in use, and free
// releases memory that is not needed.
func NewOf(limit uint64, used func() uint64, free func()) *Budget {
	return &Budget{limit: limit, used: used, free: free, live: func() uint64 { return 0 }}
}

// Run measures the memory until ctx ends.
func (b *Budget) Run(ctx context.Context) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		b.look(time.Now())
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// look measures the memory and decides whether load is refused. Garbage does not count, so look may
// run the garbage collector first.
func (b *Budget) look(now time.Time) {
	used := b.used()
	share := uint64(highShare)
	if b.over.Load() {
		share = lowShare // what keeps it over may be garbage
	}
	if used+b.wanted.Swap(0) >= b.limit/100*share && now.Sub(b.asked) >= freeInterval {
		b.asked = now
		b.free()
		used = b.used()
	}
	b.lookAtReserve(now)
	b.now.Store(used)
	switch {
	case used >= b.limit/100*highShare:
		b.over.Store(true)
	case used < b.limit/100*lowShare:
		b.over.Store(false)
	}
}

// Over reports whether load must be refused. It is called for each message, and costs little.
func (b *Budget) Over() bool { return b != nil && b.over.Load() }

// Fits reports whether n more bytes may be used now. It measures the memory, unless n is 0.
func (b *Budget) Fits(n int) bool {
	if b == nil || b.Over() || n == 0 {
		return !b.Over()
	}
	if b.used()+uint64(n) < b.limit/100*highShare {
		return true
	}
	b.wanted.Store(uint64(n))
	return false
}

// Now returns the memory in use and the limit, in bytes.
func (b *Budget) Now() (used, limit uint64) {
	if b == nil {
		return 0, 0
	}
	return b.now.Load(), b.limit
}

// Used returns the memory that the Go runtime has from the operating system.
func Used() uint64 {
	samples := [...]metrics.Sample{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples[:])
	for i := range samples {
		if samples[i].Value.Kind() != metrics.KindUint64 {
			return 0 // a later version of Go may not have this metric
		}
	}
	total, released := samples[0].Value.Uint64(), samples[1].Value.Uint64()
	return total - min(total, released)
}

// Package memory watches the memory of the process, so that the broker can refuse load before the
// kernel kills the process. It also finds the memory of the container and of the machine.
package memory

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// Budget is a limit for the memory of the process. While its limit is 0, it refuses nothing.
type Budget struct {
	limit atomic.Uint64
	// needed is closed when measures is set; see need.go.
	needed   chan struct{}
	measures atomic.Bool

	size    func() int64 // returns the default limit; nil if the limit was chosen
	resized time.Time    // when size was last called

	used func() uint64
	free func()
	now  atomic.Uint64
	over atomic.Bool
	// wanted is the number of bytes for which there was no space since the last measurement.
	wanted atomic.Uint64
	asked  time.Time // when the garbage collector was last run

	live      func() uint64 // see reserve.go
	lasting   int64         // the percentage of the limit at which the reserve begins
	expected  atomic.Int64  // see Expect
	held      atomic.Int64  // see Hold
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

// New returns a Budget of limit bytes. A limit of 0 is none; see also Default.
func New(limit int64) *Budget {
	followReach()
	updateReach()
	if limit == Default {
		return newDefault(os.DirFS("/"))
	}
	b := newBudget(Used, debug.FreeOSMemory).WithLive(liveHeap)
	b.SetLimit(limit)
	return b
}

// NewOf is New with functions instead of the Go runtime: used returns the memory in use, and free
// releases memory that is not needed. The Budget measures from the start.
func NewOf(limit uint64, used func() uint64, free func()) *Budget {
	b := newBudget(used, free)
	b.limit.Store(limit)
	b.measures.Store(true)
	close(b.needed)
	return b
}

func newBudget(used func() uint64, free func()) *Budget {
	return &Budget{
		needed: make(chan struct{}), used: used, free: free, live: func() uint64 { return 0 },
		lasting: lastingShare,
	}
}

// Limit returns the limit in bytes, or 0 if there is none.
func (b *Budget) Limit() int64 {
	if b == nil {
		return 0
	}
	return int64(b.limit.Load()) //nolint:gosec // see SetLimit
}

// SetLimit replaces the limit. The next measurement decides by it whether load is refused.
func (b *Budget) SetLimit(limit int64) {
	b.limit.Store(uint64(max(limit, 0)))
	b.isNeeded()
}

// Run measures the memory until ctx ends.
func (b *Budget) Run(ctx context.Context) {
	if !b.AwaitNeed(ctx) {
		return
	}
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
	b.resize(now)
	limit := b.limit.Load()
	if limit == 0 { // it has been removed
		b.now.Store(0)
		b.over.Store(false)
		b.inReserve.Store(false)
		return
	}
	used := b.used()
	share := uint64(highShare)
	if b.over.Load() {
		share = lowShare // what keeps it over may be garbage
	}
	if used+b.wanted.Swap(0) >= limit/100*share && now.Sub(b.asked) >= freeInterval {
		b.asked = now
		b.free()
		used = b.used()
	}
	b.lookAtReserve(now)
	b.now.Store(used)
	switch {
	case used >= limit/100*highShare:
		b.over.Store(true)
	case used < limit/100*lowShare:
		b.over.Store(false)
	}
}

// Over reports whether load must be refused. It is called for each message, and costs little.
func (b *Budget) Over() bool { return b != nil && b.isNeeded() && b.over.Load() }

// Fits reports whether n more bytes may be used now. It measures the memory, unless n is 0 or
// the process is far from the limit.
func (b *Budget) Fits(n int) bool {
	limit := b.Limit()
	if limit == 0 || b.Over() || n == 0 {
		return !b.Over()
	}
	isFar := !b.measures.Load() && uint64(n) < uint64(limit)/needShare
	if isFar || b.used()+uint64(n) < uint64(limit)/100*highShare {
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
	limit = b.limit.Load()
	if used = b.now.Load(); used == 0 && limit > 0 { // nothing has been measured yet
		used = b.used()
	}
	return used, limit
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

package inspect

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// pacer keeps all listings of a node together to a small share of its processors while clients have
// traffic. A single page does not wait, and neither does a listing of an idle cluster.
type pacer struct {
	mu sync.Mutex
	// paidAt is when the work so far will be within the share.
	paidAt time.Time
	// packets is the sum of the counters of some nodes at seenAt, and busy whether it grew fast.
	packets uint64
	seenAt  time.Time
	busy    bool
}

// Work is counted and not timed, because on a busy machine its time is mostly that of waiting for a
// processor. The unit is the examination of one session, which takes some hundred nanoseconds.
const (
	// itemWork is that of an item on a page, with the collection of its garbage.
	itemWork = 8
	// remoteItemWork is the further work for an item that comes from another node, as JSON.
	remoteItemWork = 32
	// workRate is the work per second and processor: a few percent of what it can do.
	workRate = 30_000
	// freeWork is how much work needs no pause after a quiet time.
	freeWork = 20_000

	// maxPause limits one pause, so that a page is still answered soon.
	maxPause = 500 * time.Millisecond
	// busyRate is the number of packets per second from which the broker counts as busy, and
	// rateInterval the least time over which it is measured.
	busyRate     = 5000
	rateInterval = 10 * time.Millisecond
)

// stretched returns the time that some work may take.
func stretched(work int) time.Duration {
	return time.Duration(work) * (time.Second / workRate) / time.Duration(runtime.GOMAXPROCS(0))
}

// charge accounts for work that a listing has done.
func (p *pacer) charge(work int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if earliest := now.Add(-stretched(freeWork)); p.paidAt.Before(earliest) {
		p.paidAt = earliest
	}
	if p.busy {
		p.paidAt = p.paidAt.Add(stretched(work))
	}
	if latest := now.Add(4 * maxPause); p.paidAt.After(latest) {
		p.paidAt = latest
	}
}

// observe takes a new value of the counter of packets.
func (p *pacer) observe(packets uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if passed := time.Since(p.seenAt); passed >= rateInterval {
		// A smaller value is that of other nodes, and says nothing.
		if packets >= p.packets {
			p.busy = float64(packets-p.packets) >= busyRate*min(passed, time.Minute).Seconds()
		}
		p.packets = packets
		p.seenAt = time.Now()
	}
}

// wait pauses until the work so far is within the share, or until ctx ends.
func (p *pacer) wait(ctx context.Context) {
	p.mu.Lock()
	pause := time.Until(p.paidAt)
	busy := p.busy
	p.mu.Unlock()
	if busy && pause > 0 {
		syncx.Sleep(ctx, min(pause, maxPause))
	}
}

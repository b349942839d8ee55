package engine

import (
	"math"

	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A queue that drops its oldest messages is paged like any other. A publisher cannot wait for the
// oldest ones to be read, so the queue takes the new message at once, and a sweep makes the space
// afterwards. Clients with QueueDropOldest and the ring buffers of bridges both work like that.

// Push is core.Session.Push, which may leave a surplus.
func (q *storedQueue) Push(e core.Entry) bool {
	defer q.noteSurplus()
	return q.Session.Push(e)
}

// noteSurplus follows the arrival of an entry.
func (q *storedQueue) noteSurplus() {
	if q.Paged() != nil && q.DropsOldest() {
		q.owner().mark(dueTrim)
	}
}

// trim drops the oldest entries while the queue has a surplus. Unless before is 0, it also drops
// those that have arrived before that time.
func (q *storedQueue) trim(before int64) {
	if !q.mode().isComplete {
		return
	}
	q.DropOldestWhile(func(e *core.Entry) (core.Why, bool) {
		return core.Expired, e.Msg.ArrivedAt() < before
	})
	q.DropSurplus()
	paged := q.Paged()
	if paged == nil || q.sweepSet().Running(sweeps.Oldest) != nil {
		return
	}
	switch {
	case paged.ArrivedAt < before:
		q.startSweep(sweeps.OfOlder(before, q.trimAgain))
	case q.HasSurplus(core.Size{}):
		w := q.sweepState().OfSurplus(&q.Session, q.trimAgain)
		if w.Next > paged.Through { // none of the paged entries can be dropped
			q.sweepMemory(w, math.MaxUint64)
		} else {
			q.startSweep(w)
		}
	}
}

// trimAgain ends a sweep, which has not seen the entries that came after its start.
func (q *storedQueue) trimAgain(err error) {
	if err == nil {
		q.owner().mark(dueTrim)
	}
}

// sweepAll applies housekeeping to the whole queue.
func (q *storedQueue) sweepAll(w *sweeps.Sweep) {
	q.sweepMemory(w, math.MaxUint64)
	q.startSweep(w)
}

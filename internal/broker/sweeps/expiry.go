package sweeps

import (
	"math"
	"slices"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/state/session"
)

// Expired messages must not take the space of others [MQTT-3.3.2-5]. Those in memory are removed
// when their queue is full. Those in the store need a sweep, for which a publisher cannot wait. So
// a full queue that may have some takes further messages, up to twice its limits. After the sweep
// it drops the newest of these again, as far as there was no space for them.

// OfExpired returns a sweep that drops what has expired by now. Unless it fails, it tells the queue
// when the next paged entry expires. Then it calls done.
func (s *Set) OfExpired(q *session.Session, now int64, done func(error)) *Sweep {
	s.pagedExpiry = 0
	first := int64(0)
	stays := func(expires int64) bool {
		if expires != 0 && expires <= now {
			return false
		}
		first = session.Earlier(first, expires)
		return true
	}
	return &Sweep{
		Kind: Expired, Reason: metrics.DropExpired,
		Skip:   func(m *Summary) bool { return stays(m.firstExpiry) },
		Decide: If(func(e *session.Entry) bool { return !stays(e.ExpiresUnsent()) }, Drop),
		Done: func(err error) {
			if err == nil {
				q.SetFirstExpiry(session.Earlier(first, s.pagedExpiry))
			}
			done(err)
		},
	}
}

type excessEntry struct {
	seq  uint64
	cost int
}

// AddExcess records an entry that was queued beyond the limits.
func (s *Set) AddExcess(seq uint64, cost int) {
	s.excess = append(s.excess, excessEntry{seq, cost})
}

// OfExcess returns a sweep that drops the newest entries of AddExcess until the queue is within its
// limits, or nil. Those after the entry last wait for the next Expired sweep, if one is due.
func (s *Set) OfExcess(q *session.Session, last uint64, now int64) *Sweep {
	size := session.Size{Len: q.Len(), Bytes: q.Bytes()}
	if !q.MayHaveExpired(now) {
		last = math.MaxUint64
	}
	var later []excessEntry
	var dropped []uint64
	for _, e := range slices.Backward(s.excess) {
		if !q.Exceeds(size) {
			break
		}
		size.Len, size.Bytes = size.Len-1, size.Bytes-e.cost
		if e.seq > last {
			later = append(later, e)
		} else {
			dropped = append(dropped, e.seq)
		}
	}
	slices.Reverse(later)
	slices.Reverse(dropped)
	s.excess = later
	if len(dropped) == 0 {
		return nil
	}
	isExcess := func(e *session.Entry) bool {
		_, found := slices.BinarySearch(dropped, e.Seq)
		return found && e.State == session.Queued && !e.PossiblyDelivered
	}
	return &Sweep{
		Kind: Excess, Reason: metrics.DropQueueFull, Next: dropped[0], Decide: If(isExcess, Drop),
	}
}

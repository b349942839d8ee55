package sweeps

import (
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/state/session"
)

// A full queue that drops its oldest entries needs a sweep for each new one, unless they come
// faster. So these sweeps read little more than they drop. Their pages may also be larger than
// others, because a sweep takes one page for each commit and has to keep up with the publishers.
const (
	maxOldestLen   = 16 * PageLen
	maxOldestBytes = 4 * PageBytes
)

// OfSurplus returns a sweep that drops the oldest entries while the queue has a surplus.
func (s *Set) OfSurplus(q *session.Session, done func(error)) *Sweep {
	// The queue counts the chosen entries of a page until they have ended, which changes its Mark.
	var chosen session.Size
	var chosenAt session.Mark
	wanted := func() bool {
		if now := q.Mark(); now != chosenAt {
			chosen, chosenAt = session.Size{}, now
		}
		return q.HasSurplus(chosen)
	}
	hasDropped := false
	w := &Sweep{
		Kind: Oldest, Reason: metrics.DropQueueFull, Next: s.undroppable + 1, Wanted: wanted,
		Limit: func() session.Size { return oldestPage(q.SurplusLen() + 1) },
	}
	w.Decide = func(e *session.Entry) Fate {
		if !wanted() {
			return Keep
		}
		if !q.IsDroppable(e) {
			s.undroppable = e.Seq
			return Keep
		}
		chosen = session.Size{Len: chosen.Len + 1, Bytes: chosen.Bytes + e.Msg.Cost()}
		hasDropped = true
		return Drop
	}
	w.Done = func(err error) {
		if err == nil && !hasDropped && wanted() {
			s.undroppable = max(s.undroppable, w.Next-1)
		}
		done(err)
	}
	return w
}

// OfOlder returns a sweep that drops the oldest entries, up to the first one that has not arrived
// before a time.
func OfOlder(before int64, done func(error)) *Sweep {
	isOver, pageLen := false, 1
	return &Sweep{
		Kind: Oldest, Reason: metrics.DropExpired, Done: done,
		Wanted: func() bool { return !isOver },
		Limit: func() session.Size {
			pageLen = min(4*pageLen, maxOldestLen)
			return oldestPage(pageLen)
		},
		Decide: If(func(e *session.Entry) bool {
			isOver = isOver || e.Msg.ArrivedAt() >= before
			return !isOver
		}, Drop),
	}
}

func oldestPage(entries int) session.Size {
	return session.Size{Len: min(entries, maxOldestLen), Bytes: maxOldestBytes}
}

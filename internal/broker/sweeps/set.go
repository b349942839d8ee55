package sweeps

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
)

const (
	// waitsFrom is the size of the entries in memory from which a sweep lets them leave first. They
	// cannot while it takes others.
	waitsFrom = 4 << 20
	// timeout is how long an Ordered sweep waits for a store that cannot be read.
	timeout = 30 * time.Second
)

// Set has the sweeps of one session. The zero value has none.
type Set struct {
	list      []*Sweep
	taken     []uint64 // sorted, and replaced instead of changed; nil if there are none
	evicted   bool     // entries have left memory since the last page
	failedAt  time.Time
	summaries []Summary // in order
	excess    []excessEntry
	// pagedExpiry is a time before which no entry expires that has left memory during an Expired
	// sweep.
	pagedExpiry int64
	// undroppable is the last entry that OfSurplus has had to pass, and so need not read again.
	undroppable uint64
}

// All returns the running sweeps. s may be nil.
func (s *Set) All() []*Sweep {
	if s == nil {
		return nil
	}
	return s.list
}

// Running returns the sweep of a kind, or nil. s may be nil.
func (s *Set) Running(kind Kind) *Sweep {
	for _, w := range s.All() {
		if w.Kind == kind {
			return w
		}
	}
	return nil
}

// Taken returns the sorted numbers of the taken entries. Later calls do not change the result. s
// may be nil.
func (s *Set) Taken() []uint64 {
	if s == nil {
		return nil
	}
	return s.taken
}

// Deleted records that the store has deleted the taken entries.
func (s *Set) Deleted() { s.taken = nil }

// EndedInRange returns the numbers of the taken entries that have ended within the paged range. A
// write of the whole session must delete them. s may be nil.
func (s *Set) EndedInRange(q *session.Session) (numbers []uint64) {
	paged := q.Paged()
	for _, seq := range s.Taken() {
		if paged != nil && paged.From <= seq && !q.IsReserved(seq) {
			numbers = append(numbers, seq)
		}
	}
	return numbers
}

// IsBusy reports whether the session must not move or be forgotten yet. s may be nil.
func (s *Set) IsBusy() bool { return s.Taken() != nil || s.urgent() != nil }

// urgent returns the first sweep that does not yield, or nil.
func (s *Set) urgent() *Sweep {
	for _, w := range s.All() {
		if !w.Yields() {
			return w
		}
	}
	return nil
}

// IsIdle reports whether the Set may be forgotten. Without its summaries, each sweep of a long
// queue would read all pages again.
func (s *Set) IsIdle() bool {
	return len(s.list) == 0 && s.taken == nil && len(s.excess) == 0 && len(s.summaries) <= 1
}

// Start adds a sweep of the entries that are paged now. If housekeeping of its kind runs, that is
// repeated instead, and Start returns false.
func (s *Set) Start(w *Sweep, paged *session.Paged) bool {
	if running := s.Running(w.Kind); running != nil && w.Yields() {
		running.again = true
		return false
	}
	w.through = max(paged.Through, w.Tail.Through)
	s.list = append(s.list, w)
	return true
}

// end ends the sweeps for which isOver returns true.
func (s *Set) end(err error, isOver func(*Sweep) bool) {
	if s == nil {
		return
	}
	var ended []*Sweep
	s.list = slices.DeleteFunc(s.list, func(w *Sweep) bool {
		if !isOver(w) {
			return false
		}
		ended = append(ended, w)
		return true
	})
	for _, w := range ended {
		if w.Done != nil {
			w.Done(err)
		}
	}
}

// Abort ends all sweeps with an error. s may be nil.
func (s *Set) Abort(err error) { s.end(err, func(*Sweep) bool { return true }) }

// EndFinished ends the sweeps that have nothing more to do. s and paged may be nil.
func (s *Set) EndFinished(paged *session.Paged) {
	s.end(nil, func(w *Sweep) bool {
		if paged == nil || !w.isWanted() {
			return true
		}
		finished := max(w.Next, paged.From) > min(w.through, paged.Through)
		if finished && w.again {
			w.Next = 0
			w.through = max(paged.Through, w.through)
			w.again = false
			w.Tail = fsm.Range{}
			return false
		}
		return finished
	})
}

// ReadFailed gives up the sweeps for which somebody waits, if the store stays unreadable. They end
// with err. s may be nil.
func (s *Set) ReadFailed(now time.Time, err error) {
	switch {
	case s == nil:
	case s.failedAt.IsZero():
		s.failedAt = now
	case now.Sub(s.failedAt) > timeout:
		s.failedAt = time.Time{}
		s.end(err, func(w *Sweep) bool { return w.Kind == Ordered })
	}
}

// ReadWorked ends a series of ReadFailed.
func (s *Set) ReadWorked() { s.failedAt = time.Time{} }

// Due returns the sweep whose page is to be read next, or nil. isEvicting says that entries are
// about to leave memory. s may be nil.
func (s *Set) Due(q *session.Session, isEvicting bool) *Sweep {
	paged := q.Paged()
	if paged == nil || len(s.All()) == 0 || s.taken != nil ||
		isEvicting && !s.evicted && q.Bytes()-paged.Bytes > waitsFrom {
		return nil
	}
	if w := s.urgent(); w != nil {
		return w
	}
	return s.list[0]
}

// NextPage returns the range from which a sweep reads its next page. It returns false if there is
// none, or if the sweep has skipped it.
func (s *Set) NextPage(w *Sweep, paged *session.Paged) (page fsm.Range, reads bool) {
	page = fsm.Range{From: max(paged.From, w.Next), Through: min(paged.Through, w.through)}
	if page.From > page.Through { // a sweep that another one has just started
		return page, false
	}
	if w.Skip != nil {
		var known *Summary
		known, page.Through = s.summaryAt(page.From, page.Through)
		if known != nil && w.Skip(known) {
			w.Next = page.Through + 1
			return page, false
		}
	}
	return page, true
}

// Apply applies a sweep to the entries of a page that stay in the store. missing is the number of
// entries that the store should have had. changed is false if the queue is as it was.
func (s *Set) Apply(w *Sweep, q *session.Session, page fsm.Range, entries []session.Entry,
) (c Chosen, missing int, changed bool) {
	w.Next = page.Through + 1
	s.evicted = false
	summary := Summary{numbers: page}
	var firstKept *session.Entry
	for i := range entries {
		e := &entries[i]
		f := w.Decide(e)
		if f == Keep {
			summary.add(e)
			if firstKept == nil {
				firstKept = e
			}
			continue
		}
		c.Entries = append(c.Entries, *e)
		c.Fates = append(c.Fates, f)
		if f != Discard && f != Leave {
			s.taken = append(s.taken, e.Seq)
		}
	}
	q.ReservePaged(c.Entries)
	if q.Paged().From == page.From {
		missing = q.SkipPaged(page.Through, firstKept)
	}
	s.remember(summary, q.Paged())
	return c, missing, len(c.Entries) > 0 || firstKept == nil
}

// PageOut is q.PageOut, of which the sweeps must know. s may be nil.
func (s *Set) PageOut(q *session.Session, mark session.Mark, now int64) bool {
	if s.Running(Expired) != nil {
		q.Entries(func(e *session.Entry) {
			s.pagedExpiry = session.Earlier(s.pagedExpiry, e.ExpiresUnsent())
		})
	}
	left := q.PageOut(mark, now)
	if left && s != nil {
		s.evicted = true
	}
	return left
}

// AllPagedIn forgets what was known about the paged range, which has ended. s may be nil.
func (s *Set) AllPagedIn() {
	if s != nil {
		s.summaries, s.excess, s.failedAt, s.undroppable = nil, nil, time.Time{}, 0
	}
}

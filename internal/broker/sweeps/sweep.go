// Package sweeps removes chosen entries from the part of a session's queue that is in the store:
// those that have expired, go to other members of a group, or end with their session. The rules
// are:
//
//   - A sweep goes page by page. It reserves the chosen entries, and leaves the others in place.
//   - The next page is read when the store has deleted them, so a sweep needs the memory of one
//     page. Until then they are "taken": reads leave them out, and the session does not move.
//   - The client may be sent its queue meanwhile. A page that is read for it passes the sweeps
//     first.
//   - Housekeeping yields to the other sweeps, and to a move of the session.
//
// The package takes no lock and does no I/O. The engine reads the pages and carries out the fates.
package sweeps

import (
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
)

// PageLen and PageBytes limit a page.
const (
	PageLen   = 1024
	PageBytes = 1 << 20
)

// Fate is what a sweep does with an entry.
type Fate byte

// The fates of entries.
const (
	Keep      Fate = iota
	Redeliver      // another member of its group gets it
	Withdraw       // another entry sends the message
	Remove         // the program has taken it out of a queue of its own
	Drop           // it is reported with Sweep.Reason, and deleted
	Discard        // it is reported, and deleted with its session
	Leave          // it stays in the store for another node
)

// If returns a Sweep.Decide that gives the chosen entries a fate, and keeps the others.
func If(chosen func(*session.Entry) bool, f Fate) func(*session.Entry) Fate {
	return func(e *session.Entry) Fate {
		if chosen(e) {
			return f
		}
		return Keep
	}
}

// Kind tells the sweeps of a session apart.
type Kind byte

// The sweeps from Expired on are housekeeping: a session has at most one of each kind, and they
// pause while it is about to move. The others delay a move.
const (
	Ordered Kind = iota // for an operator, or for the end of the session
	Unchecked
	Expired
	Excess
	ForGroups
	Locked
	Oldest
	Latest
)

// Sweep is one pass over a queue. Its functions are called with the session's lock held.
type Sweep struct {
	Kind   Kind
	Reason metrics.DropReason
	Cause  limits.Cause // of its drops; may be zero
	Decide func(e *session.Entry) Fate
	Skip   func(*Summary) bool // reports whether a page needs no reading; may be nil
	Wanted func() bool         // reports whether to go on; may be nil
	Done   func(err error)     // may be nil
	Limit  func() session.Size // of the next page; nil means PageLen and PageBytes
	// Next is the first number that remains. The Set moves it on.
	Next uint64
	// Tail has the entries in memory that wait for the first pass, so that they do not overtake
	// the paged ones. The sweep includes those of them that leave memory meanwhile.
	Tail fsm.Range

	through uint64 // the last number that remains
	again   bool   // it begins again at its end
}

// Yields reports whether the sweep is housekeeping.
func (w *Sweep) Yields() bool { return w.Kind >= Expired }

// PageLimit returns the limit of the next page.
func (w *Sweep) PageLimit() session.Size {
	if w.Limit != nil {
		return w.Limit()
	}
	return session.Size{Len: PageLen, Bytes: PageBytes}
}

func (w *Sweep) isWanted() bool { return w.Wanted == nil || w.Wanted() }

// Chosen has reserved entries, and the fate of each.
type Chosen struct {
	Entries []session.Entry
	Fates   []Fate
}

// ChooseWithin applies the sweep, whether it runs or not, to some of the entries in memory.
func (w *Sweep) ChooseWithin(q *session.Session, numbers fsm.Range) Chosen {
	return w.choose(q, numbers, func(uint64) bool { return true })
}

// ChoosePagedIn applies a running sweep to a page that has just been read for the client.
func (w *Sweep) ChoosePagedIn(q *session.Session, page fsm.Range) Chosen {
	return w.choose(q, page, func(seq uint64) bool {
		return w.Next <= seq && seq <= w.through && w.isWanted()
	})
}

func (w *Sweep) choose(q *session.Session, numbers fsm.Range, includes func(seq uint64) bool,
) (c Chosen) {
	c.Entries = q.ReserveWithin(numbers.From, numbers.Through, func(e *session.Entry) bool {
		if !includes(e.Seq) {
			return false
		}
		f := w.Decide(e)
		if f != Keep {
			c.Fates = append(c.Fates, f)
		}
		return f != Keep
	})
	return c
}

package engine

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/packets"
)

// The reader of a queue runs its sweeps, which change the part of the queue that is in the store.
// Package sweeps decides what is read and chosen. This file reads, and the owner carries out the
// fates.

// sweeping has the sweeps of a queue, and what they wait for.
type sweeping struct {
	sweeps.Set
	release  func() // returns the turn of pager.sweeps that the taken entries hold
	deleting bool   // the commit that deletes them is awaited
	paused   bool   // a timer restarts the reader
}

// sweepSet returns the sweeps, or nil if there never was one.
func (q *storedQueue) sweepSet() *sweeps.Set {
	if q.paging == nil || q.paging.sweeps == nil {
		return nil
	}
	return &q.paging.sweeps.Set
}

func (q *storedQueue) sweepState() *sweeping {
	p := q.pagingState()
	if p.sweeps == nil {
		p.sweeps = new(sweeping)
	}
	return p.sweeps
}

// startSweep sweeps the entries that are paged now. The caller has handled those in memory.
func (q *storedQueue) startSweep(w *sweeps.Sweep) {
	switch paged := q.Paged(); {
	case paged == nil && w.Done != nil:
		w.Done(nil)
	case paged != nil && q.sweepState().Start(w, paged):
		q.startReader()
	}
}

// awaitSweep is startSweep for a caller that waits for the end.
func (q *storedQueue) awaitSweep(ctx context.Context, w *sweeps.Sweep) error {
	result := make(chan error, 1)
	w.Done = func(err error) { result <- err }
	q.startSweep(w)
	q.owner().unlock()
	defer q.owner().lock()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-q.broker().life.Done():
		return ErrStoreUnavailable
	}
}

// endFinishedSweeps ends the sweeps that have nothing more to do.
func (q *storedQueue) endFinishedSweeps() {
	if q.mode().isElsewhere {
		q.sweepSet().Abort(ErrSessionBusy)
	} else {
		q.sweepSet().EndFinished(q.Paged())
	}
}

const sweepPause = 250 * time.Millisecond

// nextSweep returns the sweep whose next page is to be read now, or nil. Whatever makes it wait
// starts the reader again.
func (q *storedQueue) nextSweep() *sweeps.Sweep {
	w := q.sweepSet().Due(&q.Session, q.paging.evicting && q.mode().lives)
	if w == nil || !w.Yields() || !q.mode().isAboutToMove {
		return w
	}
	if st := q.paging.sweeps; !st.paused {
		st.paused = true
		time.AfterFunc(sweepPause, func() {
			q.owner().Visit(func() {
				st.paused = false
				q.startReader()
			})
		})
	}
	return nil
}

// sweepPage takes the next step of a sweep, unless the reader is woken while it waits for its turn.
func (q *storedQueue) sweepPage(p *paging) {
	turns := q.broker().pager.sweeps
	select {
	case turns <- struct{}{}:
	case <-p.wake:
		return
	case <-q.broker().life.Done():
		return
	}
	release := sync.OnceFunc(func() { <-turns })
	q.owner().lock()
	unlocked, err := q.sweepStep(p.sweeps)
	if st := p.sweeps; st.Taken() != nil && st.release == nil {
		// Entries that wait for space in another queue must not stop the sweeps of other sessions.
		timer := time.AfterFunc(time.Second, release)
		st.release = func() { timer.Stop(); release() }
	} else {
		release()
	}
	q.owner().unlock()
	if unlocked != nil {
		unlocked()
	}
	q.pauseAfterRead(err)
}

// sweepStep reads a page and applies a sweep to it.
func (q *storedQueue) sweepStep(st *sweeping) (unlocked func(), err error) {
	owner := q.owner()
	q.endFinishedSweeps()
	w := q.nextSweep()
	if w == nil {
		return nil, nil
	}
	within, reads := st.NextPage(w, q.Paged())
	if !reads {
		return nil, nil
	}
	page := q.pageOf(q.Paged())
	page.From, page.Through = within.From, within.Through
	page.Limit = w.PageLimit()
	entries, through, err := q.readPage(q.broker().life, page)
	if err != nil {
		st.ReadFailed(time.Now(), ErrStoreUnavailable)
		return nil, err
	}
	st.ReadWorked()
	q.endFinishedSweeps()
	if !slices.Contains(st.All(), w) || w.Yields() && q.mode().isAboutToMove {
		return nil, nil
	}
	within.Through = through
	chosen, missing, changed := st.Apply(w, &q.Session, within, entries)
	owner.reportMissing(missing)
	if !changed {
		return nil, nil
	}
	owner.pagedChanged()
	unlocked = owner.carryOut(w, chosen, true)
	if len(chosen.Entries) > 0 && q.Reserved() == 0 && q.mode().lives {
		// The new sums go into the commit that deletes the entries. A ring buffer is always being
		// swept, and a start without the sums would read all of it.
		owner.pagedChanged()
	}
	return unlocked, nil
}

// sweepMemory applies a sweep that redelivers nothing to the entries in memory, from Sweep.Next up
// to a number.
func (q *storedQueue) sweepMemory(w *sweeps.Sweep, through uint64) {
	chosen := w.ChooseWithin(&q.Session, fsm.Range{From: w.Next, Through: through})
	q.owner().carryOut(w, chosen, false)
}

// awaitDeletion forgets the taken entries when the store has deleted them.
func (q *storedQueue) awaitDeletion() {
	if q.sweepSet().Taken() == nil || q.paging.sweeps.deleting || q.Reserved() > 0 {
		return
	}
	b, owner, st := q.broker(), q.owner(), q.paging.sweeps
	st.deleting = true
	b.journalOf(owner.ClientID()).later(func(code packets.ReasonCode) {
		owner.lock()
		defer owner.unlock()
		if code.IsError() && q.mode().lives && b.life.Err() == nil {
			time.AfterFunc(StoreRetryInterval, func() {
				owner.Visit(func() {
					st.deleting = false
					owner.mark(duePage)
				})
			})
			return
		}
		if st.release != nil {
			st.release()
		}
		st.Deleted()
		st.deleting = false
		st.release = nil
		if q.mode().lives {
			owner.pagedChanged() // the store now has the entries that the sums describe
		}
		q.startReader()
	}, ack.DurabilityQuorum)
}

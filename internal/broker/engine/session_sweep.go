package engine

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// The session's reader runs its sweeps, which change the part of the queue that is in the store.
// Package sweeps decides what is read and chosen. This file reads, and carries out the fates.

// sweeping has a session's sweeps, and what they wait for. It is guarded by the session's lock.
type sweeping struct {
	sweeps.Set
	release  func() // returns the turn of pager.sweeps that the taken entries hold
	deleting bool   // the commit that deletes them is awaited
	paused   bool   // a timer restarts the reader
}

// sweepSet returns the sweeps, or nil if there never was one. p may be nil.
func (p *paging) sweepSet() *sweeps.Set {
	if p == nil || p.sweeps == nil {
		return nil
	}
	return &p.sweeps.Set
}

func (s *Session) sweepState() *sweeping {
	p := s.pagingState()
	if p.sweeps == nil {
		p.sweeps = new(sweeping)
	}
	return p.sweeps
}

// startSweep sweeps the entries that are paged now. The caller has handled those in memory, and
// holds s.mu.
func (s *Session) startSweep(w *sweeps.Sweep) {
	switch paged := s.queue.Paged(); {
	case paged == nil && w.Done != nil:
		w.Done(nil)
	case paged != nil && s.sweepState().Start(w, paged):
		s.startReader()
	}
}

// awaitSweep is startSweep for a caller that waits for the end. It releases s.mu meanwhile.
func (s *Session) awaitSweep(ctx context.Context, w *sweeps.Sweep) error {
	result := make(chan error, 1)
	w.Done = func(err error) { result <- err }
	s.startSweep(w)
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-s.b.life.Done():
		return ErrStoreUnavailable
	}
}

// endFinishedSweeps ends the sweeps that have nothing more to do. The caller holds s.mu.
func (s *Session) endFinishedSweeps() {
	set, elsewhere := s.paging.sweepSet(), s.isAtAnotherNode()
	if elsewhere && set.Abort(ErrSessionBusy) || !elsewhere && set.EndFinished(s.queue.Paged()) {
		s.notifyIfQuiescent()
	}
}

const sweepPause = 250 * time.Millisecond

// nextSweep returns the sweep whose next page is to be read now, or nil. Whatever makes it wait
// starts the reader again. The caller holds s.mu.
func (s *Session) nextSweep() *sweeps.Sweep {
	w := s.paging.sweepSet().Due(&s.queue, s.paging.evicting && s.phase.Lives())
	if w == nil || !w.Yields() || !s.isAboutToMove() {
		return w
	}
	if st := s.paging.sweeps; !st.paused {
		st.paused = true
		time.AfterFunc(sweepPause, func() {
			s.Visit(func() {
				st.paused = false
				s.startReader()
			})
		})
	}
	return nil
}

// isOffered reports whether the session has been offered to another node, and that move may still
// commit. The caller holds s.mu.
func (s *Session) isOffered() bool {
	offered := s.readExtras().offered
	return offered != nil && s.conn == nil && s.b.cluster.MoveMayCommit(offered.At())
}

// isAboutToMove reports whether another node is fetching the session. The caller holds s.mu.
func (s *Session) isAboutToMove() bool {
	return s.isMoving() || s.readExtras().quiescent != nil || s.isOffered()
}

// sweepPage takes the next step of a sweep, unless the reader is woken while it waits for its turn.
// It is called on the reader's goroutine, without s.mu.
func (s *Session) sweepPage(p *paging) {
	turns := s.b.pager.sweeps
	select {
	case turns <- struct{}{}:
	case <-p.wake:
		return
	case <-s.b.life.Done():
		return
	}
	release := sync.OnceFunc(func() { <-turns })
	s.mu.Lock()
	unlocked, err := s.sweepStep(p.sweeps)
	if st := p.sweeps; st.Taken() != nil && st.release == nil {
		// Entries that wait for room in another queue must not stop the sweeps of other sessions.
		timer := time.AfterFunc(time.Second, release)
		st.release = func() { timer.Stop(); release() }
	} else {
		release()
	}
	s.mu.Unlock()
	if unlocked != nil {
		unlocked()
	}
	s.pauseAfterRead(err)
}

// sweepStep reads a page and applies a sweep to it. It releases s.mu while it reads.
func (s *Session) sweepStep(st *sweeping) (unlocked func(), err error) {
	s.endFinishedSweeps()
	w := s.nextSweep()
	if w == nil {
		return nil, nil
	}
	within, reads := st.NextPage(w, s.queue.Paged())
	if !reads {
		return nil, nil
	}
	page := s.pageOf(s.queue.Paged())
	page.From, page.Through = within.From, within.Through
	page.Limit = core.Size{Len: sweeps.PageLen, Bytes: sweeps.PageBytes}
	entries, through, err := s.readPage(s.b.life, page)
	if err != nil {
		if st.ReadFailed(time.Now(), ErrStoreUnavailable) {
			s.notifyIfQuiescent()
		}
		return nil, err
	}
	st.ReadWorked()
	s.endFinishedSweeps()
	if !slices.Contains(st.All(), w) || w.Yields() && s.isAboutToMove() {
		return nil, nil
	}
	within.Through = through
	chosen, missing, changed := st.Apply(w, &s.queue, within, entries)
	s.reportMissing(missing)
	if !changed {
		return nil, nil
	}
	s.b.journal.PagedChanged(s)
	s.b.pager.watch(s)
	for i, fate := range chosen.Fates {
		// A session that now ends with its connection no longer stores the ends of such entries.
		if e := &chosen.Entries[i]; s.durable && !s.stores(e) && fate == sweeps.Drop {
			s.b.journal.EntryEnded(s, e)
		}
	}
	return s.carryOut(w, chosen), nil
}

// carryOut gives reserved entries their fates. The caller holds s.mu, and calls unlocked without.
func (s *Session) carryOut(w *sweeps.Sweep, chosen sweeps.Chosen) (unlocked func()) {
	var others []core.Entry
	for i, fate := range chosen.Fates {
		e := &chosen.Entries[i]
		switch fate {
		case sweeps.Redeliver:
			others = append(others, *e)
		case sweeps.Withdraw:
			s.queue.CommitReserved(e.Seq)
		case sweeps.Remove:
			s.queue.RemoveReserved(e.Seq)
		case sweeps.Drop:
			s.dropReserved(e, w.Reason, w.Cause)
		case sweeps.Discard:
			s.noteDrop(e, w.Reason)
			s.queue.ForgetReserved(e.Seq)
			s.reportDrop(e, w.Reason, w.Cause)
		case sweeps.Leave:
			s.queue.ForgetReserved(e.Seq)
		}
	}
	s.updateQueuedBytes()
	s.notifyReplays()
	s.page(s.b.Nano())
	evicted := s.b.watchEviction()
	return func() { s.redeliver(others, evicted) }
}

// awaitDeletion forgets the taken entries when the store has deleted them. The caller holds s.mu.
func (s *Session) awaitDeletion() {
	st := s.paging.sweeps
	if st == nil || st.Taken() == nil || st.deleting || s.queue.Reserved() > 0 {
		return
	}
	st.deleting = true
	s.b.journalOf(s.clientID).later(func(code packets.ReasonCode) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if code.IsError() && s.phase.Lives() && s.b.life.Err() == nil {
			time.AfterFunc(StoreRetryInterval, func() {
				s.Visit(func() {
					st.deleting = false
					s.awaitDeletion()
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
		if s.phase.Lives() {
			s.b.journal.PagedChanged(s) // the store now has the entries that the sums describe
		}
		s.notifyIfQuiescent()
		s.startReader()
	}, ack.DurabilityQuorum)
}

// sweepEnded sweeps a session that has ended, as reserveRemaining does in memory. The caller holds
// s.mu.
func (s *Session) sweepEnded() {
	s.startSweep(&sweeps.Sweep{
		Kind: sweeps.Ordered, Reason: metrics.DropSessionEnded,
		Decide: func(e *core.Entry) sweeps.Fate {
			switch redeliverable := e.Share != "" && e.IsRedeliverable(); {
			case redeliverable && s.mayRedeliver():
				return sweeps.Redeliver
			case redeliverable:
				return sweeps.Leave
			case e.SharesBody: // the body must lose the reference
				return sweeps.Drop
			}
			return sweeps.Discard
		},
		Done: func(err error) {
			if errors.Is(err, ErrStoreUnavailable) {
				s.b.log.Error("the queue of a session that has ended cannot be read, and is deleted",
					"client_id", s.clientID)
			}
		},
	})
}

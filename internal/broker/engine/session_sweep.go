package engine

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A sweep removes chosen entries from the part of a queue that is in the store: those that have
// expired, go to other members of a group, or end with their session. The session's reader reads
// one page, reserves the chosen entries, and leaves the others where they are. It reads the next
// page when the store has deleted them, so a sweep needs the memory of one page. Until then the
// entries are "taken": reads leave them out, and the session does not move.
//
// The client may be sent its queue meanwhile. A page that is read for it passes the sweeps first.

// fate is what a sweep does with an entry.
type fate byte

const (
	fateKeep      fate = iota
	fateRedeliver      // another member of its group gets it
	fateWithdraw       // another entry sends the message
	fateRemove         // the program has taken it out of a queue of its own
	fateDrop           // it is reported with sweep.reason, and deleted
	fateDiscard        // it is reported, and deleted with its session
	fateLeave          // it stays in the store for another node
)

// sweepKind tells the sweeps of a session apart.
type sweepKind byte

// The sweeps from sweepExpired on are housekeeping: a session has at most one of each kind, and
// they pause while it is about to move. The others delay a move.
const (
	sweepOrdered sweepKind = iota // for an operator, or for the end of the session
	sweepUnchecked
	sweepExpired
	sweepExcess
	sweepRedeliver
	sweepLocked
)

// sweep is guarded by the session's lock, which is also held when its functions are called.
type sweep struct {
	kind   sweepKind
	reason metrics.DropReason
	cause  health.Cause // of its drops; may be zero
	decide func(e *core.Entry) fate
	skip   func(*pageSummary) bool // reports whether a page needs no reading; may be nil
	wanted func() bool             // reports whether to go on; may be nil
	done   func(err error)         // may be nil

	next, through uint64 // the numbers of the entries that remain
	again         bool   // it begins again at its end
	// tail has the entries in memory that wait for the first pass, so that they do not overtake
	// the paged ones. The sweep includes those of them that leave memory meanwhile.
	tail fsm.Range
}

func (w *sweep) yields() bool { return w.kind >= sweepExpired }

// sweeping is the state of a session's sweeps. It is guarded by the session's lock.
type sweeping struct {
	list      []*sweep
	taken     []uint64 // sorted, and replaced instead of changed; nil if there are none
	deleting  bool     // the commit that deletes them is awaited
	release   func()   // returns the turn of pager.sweeps that they hold
	paused    bool     // a timer restarts the reader
	evicted   bool     // entries have left memory since the last page
	failedAt  time.Time
	summaries []pageSummary // in order
	excess    []excessEntry // see session_expiry.go
	// pagedExpiry is a time before which no entry expires that has left memory during a
	// sweepExpired.
	pagedExpiry int64
}

// busy reports whether the session must not move or be forgotten yet. p may be nil.
func (p *paging) busy() bool {
	return p != nil && p.sweeps != nil && (p.sweeps.taken != nil ||
		slices.ContainsFunc(p.sweeps.list, func(w *sweep) bool { return !w.yields() }))
}

// takenEntries returns sweeping.taken. p may be nil.
func (p *paging) takenEntries() []uint64 {
	if p == nil || p.sweeps == nil {
		return nil
	}
	return p.sweeps.taken
}

func (s *Session) sweepState() *sweeping {
	p := s.pagingState()
	if p.sweeps == nil {
		p.sweeps = new(sweeping)
	}
	return p.sweeps
}

// runningSweep returns the sweep of a kind, or nil. The caller holds s.mu.
func (s *Session) runningSweep(kind sweepKind) *sweep {
	if s.paging != nil && s.paging.sweeps != nil {
		for _, w := range s.paging.sweeps.list {
			if w.kind == kind {
				return w
			}
		}
	}
	return nil
}

// startSweep sweeps the entries that are paged now. The caller has handled those in memory, and
// holds s.mu.
func (s *Session) startSweep(w *sweep) {
	paged := s.queue.Paged()
	if paged == nil {
		if w.done != nil {
			w.done(nil)
		}
		return
	}
	if running := s.runningSweep(w.kind); running != nil && w.yields() {
		running.again = true
		return
	}
	st := s.sweepState()
	w.through = max(paged.Through, w.tail.Through)
	st.list = append(st.list, w)
	s.startReader()
}

// awaitSweep is startSweep for a caller that waits for the end. It releases s.mu meanwhile.
func (s *Session) awaitSweep(ctx context.Context, w *sweep) error {
	result := make(chan error, 1)
	w.done = func(err error) { result <- err }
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

// endSweeps ends the sweeps for which over returns true. The caller holds s.mu.
func (s *Session) endSweeps(err error, over func(*sweep) bool) {
	if s.paging == nil || s.paging.sweeps == nil {
		return
	}
	st := s.paging.sweeps
	var ended []*sweep
	st.list = slices.DeleteFunc(st.list, func(w *sweep) bool {
		if !over(w) {
			return false
		}
		ended = append(ended, w)
		return true
	})
	for _, w := range ended {
		if w.done != nil {
			w.done(err)
		}
	}
	if len(ended) > 0 {
		s.notifyIfQuiescent()
	}
}

func allSweeps(*sweep) bool { return true }

// endFinishedSweeps ends the sweeps that have nothing more to do. The caller holds s.mu.
func (s *Session) endFinishedSweeps() {
	if s.isAtAnotherNode() {
		s.endSweeps(ErrSessionBusy, allSweeps)
		return
	}
	paged := s.queue.Paged()
	s.endSweeps(nil, func(w *sweep) bool {
		if paged == nil || w.wanted != nil && !w.wanted() {
			return true
		}
		finished := max(w.next, paged.From) > min(w.through, paged.Through)
		if finished && w.again {
			w.next = 0
			w.through = max(paged.Through, w.through)
			w.again = false
			w.tail = fsm.Range{}
			return false
		}
		return finished
	})
}

const (
	sweepPause = 250 * time.Millisecond
	// sweepWaitsFrom is the size of the entries in memory from which a sweep lets them leave first.
	// They cannot while it takes others.
	sweepWaitsFrom = 4 << 20
	// sweepTimeout is how long a sweepOrdered waits for a store that cannot be read.
	sweepTimeout = 30 * time.Second
)

// nextSweep returns the sweep whose next page is to be read now, or nil. Whatever makes it wait
// starts the reader again. The caller holds s.mu.
func (s *Session) nextSweep() *sweep {
	st := s.paging.sweeps
	paged := s.queue.Paged()
	if st == nil || paged == nil || len(st.list) == 0 || st.taken != nil {
		return nil
	}
	if s.paging.evicting && !st.evicted && s.phase.lives() &&
		s.queue.Bytes()-paged.Bytes > sweepWaitsFrom {
		return nil
	}
	if i := slices.IndexFunc(st.list, func(w *sweep) bool { return !w.yields() }); i >= 0 {
		return st.list[i]
	}
	if !s.isAboutToMove() {
		return st.list[0]
	}
	if !st.paused {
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
	return offered != nil && s.conn == nil && s.b.cluster.MoveMayCommit(offered.at)
}

// isAboutToMove reports whether another node is fetching the session. The caller holds s.mu.
func (s *Session) isAboutToMove() bool {
	return s.isMoving() || s.readExtras().quiescent != nil || s.isOffered()
}

// sweepPageSize is the size of the pages of sweeps.
var sweepPageSize = core.Size{Len: 1024, Bytes: 1 << 20}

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
	if st := p.sweeps; st.taken != nil && st.release == nil {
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
	page := s.pageOf(s.queue.Paged())
	page.From, page.Through = max(page.From, w.next), min(page.Through, w.through)
	if page.From > page.Through { // a sweep that another one has just started
		return nil, nil
	}
	if w.skip != nil {
		var known *pageSummary
		known, page.Through = st.summaryAt(page.From, page.Through)
		if known != nil && w.skip(known) {
			w.next = page.Through + 1
			return nil, nil
		}
	}
	page.Limit = sweepPageSize
	entries, through, err := s.readPage(s.b.life, page)
	if err != nil {
		s.noteSweepFailure(st)
		return nil, err
	}
	st.failedAt = time.Time{}
	s.endFinishedSweeps()
	if !slices.Contains(st.list, w) || w.yields() && s.isAboutToMove() {
		return nil, nil
	}
	w.next = through + 1
	st.evicted = false
	return s.sweepEntries(w, entries, fsm.Range{From: page.From, Through: through}), nil
}

// noteSweepFailure gives up the sweeps for which somebody waits, if the store stays unreadable. The
// caller holds s.mu.
func (s *Session) noteSweepFailure(st *sweeping) {
	if st.failedAt.IsZero() {
		st.failedAt = time.Now()
	} else if time.Since(st.failedAt) > sweepTimeout {
		st.failedAt = time.Time{}
		s.endSweeps(ErrStoreUnavailable, func(w *sweep) bool { return w.kind == sweepOrdered })
	}
}

// sweepEntries applies a sweep to all paged entries within a range. The caller holds s.mu.
func (s *Session) sweepEntries(w *sweep, entries []core.Entry, within fsm.Range) (unlocked func()) {
	st := s.paging.sweeps
	summary := pageSummary{Range: within}
	var chosen []core.Entry
	var fates []fate
	var firstKept *core.Entry
	for i := range entries {
		e := &entries[i]
		f := w.decide(e)
		if f == fateKeep {
			summary.add(e)
			if firstKept == nil {
				firstKept = e
			}
			continue
		}
		chosen = append(chosen, *e)
		fates = append(fates, f)
		if f != fateDiscard && f != fateLeave {
			st.taken = append(st.taken, e.Seq)
		}
	}
	s.queue.ReservePaged(chosen)
	before := s.queue.Paged().From
	if before == within.From {
		s.reportMissing(s.queue.SkipPaged(within.Through, firstKept))
	}
	st.remember(summary, s.queue.Paged())
	if len(chosen) == 0 && firstKept != nil {
		return nil
	}
	s.b.journal.PagedChanged(s)
	s.b.pager.watch(s)
	for i := range chosen {
		// A session that now ends with its connection no longer stores the ends of such entries.
		if e := &chosen[i]; s.durable && !s.stores(e) && fates[i] == fateDrop {
			s.b.journal.EntryEnded(s, e)
		}
	}
	return s.carryOut(w, chosen, fates)
}

// sweepMemory applies the sweeps to a page that has just been read for the client. The caller holds
// s.mu.
func (s *Session) sweepMemory(within fsm.Range) (unlocked []func()) {
	if s.paging.sweeps == nil {
		return nil
	}
	for _, w := range s.paging.sweeps.list {
		var fates []fate
		chosen := s.queue.Reserve(func(e *core.Entry) bool {
			if !within.Has(e.Seq) || e.Seq < w.next || e.Seq > w.through ||
				w.wanted != nil && !w.wanted() {
				return false
			}
			f := w.decide(e)
			if f != fateKeep {
				fates = append(fates, f)
			}
			return f != fateKeep
		})
		if len(chosen) > 0 {
			unlocked = append(unlocked, s.carryOut(w, chosen, fates))
		}
	}
	return unlocked
}

// carryOut gives reserved entries their fates. The caller holds s.mu, and calls unlocked without.
func (s *Session) carryOut(w *sweep, reserved []core.Entry, fates []fate) (unlocked func()) {
	var others []core.Entry
	for i := range reserved {
		e := &reserved[i]
		switch fates[i] {
		case fateRedeliver:
			others = append(others, *e)
		case fateWithdraw:
			s.queue.CommitReserved(e.Seq)
		case fateRemove:
			s.queue.RemoveReserved(e.Seq)
		case fateDrop:
			s.dropReserved(e, w.reason, w.cause)
		case fateDiscard:
			s.noteDrop(e, w.reason)
			s.queue.ForgetReserved(e.Seq)
			s.reportDrop(e, w.reason, w.cause)
		case fateLeave:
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
	if st == nil || st.taken == nil || st.deleting || s.queue.Reserved() > 0 {
		return
	}
	st.deleting = true
	s.b.journalOf(s.clientID).later(func(code packets.ReasonCode) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if code.IsError() && s.phase.lives() && s.b.life.Err() == nil {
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
		st.taken = nil
		st.deleting = false
		st.release = nil
		if s.phase.lives() {
			s.b.journal.PagedChanged(s) // the store now has the entries that the sums describe
		}
		s.notifyIfQuiescent()
		s.startReader()
	}, ack.DurabilityQuorum)
}

// endedInRange returns the numbers of the taken entries that have ended within the paged range. A
// write of the whole session must delete them. The caller holds s.mu.
func (s *Session) endedInRange() (numbers []uint64) {
	paged := s.queue.Paged()
	for _, seq := range s.paging.takenEntries() {
		if paged != nil && paged.From <= seq && !s.queue.IsReserved(seq) {
			numbers = append(numbers, seq)
		}
	}
	return numbers
}

// pageSummary tells the sweeps that repeat whether a range of entries is worth reading again.
type pageSummary struct {
	fsm.Range
	entries     int
	firstExpiry int64        // 0 means never
	locks       []fsm.Digest // of the entries that need a delivery lock
}

func (m *pageSummary) add(e *core.Entry) {
	m.entries++
	m.firstExpiry = core.Earlier(m.firstExpiry, e.ExpiresUnsent())
	if e.NeedsLock() {
		m.locks = append(m.locks, fsm.MessageOf(e))
	}
}

// summaryAt returns the summary that has the number from, or nil. It narrows through to the end of
// that summary, or to the beginning of the next one.
func (st *sweeping) summaryAt(from, through uint64) (*pageSummary, uint64) {
	i, _ := slices.BinarySearchFunc(st.summaries, from, func(m pageSummary, seq uint64) int {
		if m.Through < seq {
			return -1
		}
		return 1
	})
	switch {
	case i == len(st.summaries):
		return nil, through
	case st.summaries[i].Has(from):
		return &st.summaries[i], min(through, st.summaries[i].Through)
	}
	return nil, min(through, st.summaries[i].From-1)
}

// remember replaces the summaries that overlap a new one, and forgets those before the paged range.
// A page without entries gets none, so that it is read again and the range can narrow.
func (st *sweeping) remember(m pageSummary, paged *core.Paged) {
	st.summaries = slices.DeleteFunc(st.summaries, func(old pageSummary) bool {
		return paged == nil || old.Through < paged.From ||
			old.From <= m.Through && m.From <= old.Through
	})
	if m.entries == 0 {
		return
	}
	at := 0
	for at < len(st.summaries) && st.summaries[at].Through < m.From {
		at++
	}
	if at > 0 {
		if last := &st.summaries[at-1]; last.Through+1 == m.From &&
			last.entries+m.entries <= sweepPageSize.Len/4 {
			last.Through = m.Through
			last.entries += m.entries
			last.firstExpiry = core.Earlier(last.firstExpiry, m.firstExpiry)
			last.locks = append(last.locks, m.locks...)
			return
		}
	}
	st.summaries = slices.Insert(st.summaries, at, m)
}

// sweepEnded sweeps a session that has ended, as reserveRemaining does in memory. The caller holds
// s.mu.
func (s *Session) sweepEnded() {
	s.startSweep(&sweep{
		kind: sweepOrdered, reason: metrics.DropSessionEnded,
		decide: func(e *core.Entry) fate {
			switch redeliverable := e.Share != "" && IsRedeliverable(e); {
			case redeliverable && s.mayRedeliver():
				return fateRedeliver
			case redeliverable:
				return fateLeave
			case e.SharesBody: // the body must lose the reference
				return fateDrop
			}
			return fateDiscard
		},
		done: func(err error) {
			if errors.Is(err, ErrStoreUnavailable) {
				s.b.log.Error("the queue of a session that has ended cannot be read, and is deleted",
					"client_id", s.clientID)
			}
		},
	})
}

package engine

import (
	"context"
	"errors"
	"math"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// This file has the session as the owner of its storedQueue. The caller holds s.mu for all methods.

func (s *Session) initQueue() {
	s.queue.Session = *core.New(&s.limits.Core, sessionLog{s}, &s.b.rings)
}

// queueSize returns the size of the queue.
func (s *Session) queueSize() limits.Size {
	return limits.Size{Len: s.queue.Len(), Bytes: s.queue.Bytes()}
}

func (s *Session) broker() *Broker { return s.b }

// queueMode says what the queue may do now. Entries stay in memory with a volatile store, which may
// lose them, and for a move, which needs those that have arrived since the offer.
func (s *Session) queueMode() queueMode {
	b, isStream, stall := s.b, s.stream() != nil, s.readExtras().stallWatch
	isComplete := s.phase == PhaseOwned || s.phase == PhaseTransferring
	staysWhole := b.isStoreVolatile() && !isStream
	return queueMode{
		lives: s.phase.Lives(), isComplete: isComplete, keepsExpired: isStream,
		mayPageOut: isComplete && s.isPersistent() && !staysWhole && !s.place.isOffered() &&
			b.pager != nil && b.pager.store.Pages() && !b.keepsSharedBacklog(isStream) &&
			!b.keepsCopies(),
		isAboutToMove: s.isAboutToMove(), isElsewhere: s.isAtAnotherNode(),
		waitsForMemory:  b.limits.HoldsBackLarge() && s.system == nil,
		isStalled:       s.stalled.Load() || stall != nil && stall.Redelivers(),
		lastTransferred: s.place.transferredThrough(),
	}
}

// isAboutToMove reports whether another node is fetching the session.
func (s *Session) isAboutToMove() bool {
	return s.isMoving() || s.isAwaited() || s.place.isOffered()
}

// pagedChanged follows each change of the paged range. The store must have it before any change of
// the entries that have come back.
func (s *Session) pagedChanged() {
	s.b.journal.PagedChanged(s)
	s.mark(dueWatch)
}

// Replaced lets the entries of a session from RestoreFromColdStart leave memory, after a call of
// Store.Replace.
func (s *Session) Replaced() { s.queue.setUnstored(false) }

// reportMissing reports paged entries that the store did not have.
func (s *Session) reportMissing(n int) {
	if n <= 0 {
		return
	}
	s.b.log.Error("messages of a queue are missing in the store", "client_id", s.clientID, "count", n)
	s.markLoss()
	for range n {
		s.dropped("", 0, metrics.DropStoreAway)
	}
	s.queueChanged()
}

// carryOut gives reserved entries their fates. arePaged says that they were only in the store.
func (s *Session) carryOut(w *sweeps.Sweep, chosen sweeps.Chosen, arePaged bool) (unlocked func()) {
	for i, fate := range chosen.Fates {
		// A session that now ends with its connection no longer stores the ends of such entries.
		if e := &chosen.Entries[i]; arePaged && s.durable && !s.stores(e) && fate == sweeps.Drop {
			s.b.journal.EntryEnded(s, e)
		}
	}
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
	s.queueChanged() // ForgetReserved tells nobody
	evicted := s.b.watchEviction()
	return func() { s.redeliver(others, evicted) }
}

// sweepEnded sweeps a session that has ended, as reserveRemaining does in memory.
func (s *Session) sweepEnded() {
	s.queue.startSweep(&sweeps.Sweep{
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

// expireDue removes the expired messages in the memory of the queue, unless another node is to get
// it.
func (s *Session) expireDue() {
	if s.queue.CanExpire() && s.phase == PhaseOwned && !s.isAboutToMove() {
		s.queue.ExpireDue(s.b.Nano())
	}
}

// sharesBody reports whether an entry for the routed message should refer to a stored body. The ID
// of a stored will does not identify its body for longer than the will is stored.
func (s *Session) sharesBody(batch *Batch, e *core.Entry) bool {
	return s.b.cfg.Paged && batch.recipients > 1 && len(e.Msg.Payload) >= sessionkv.ShareFrom &&
		e.Msg.ID.Origin > storedWillOrigin && s.stores(e)
}

// releaseBody releases the body that an entry shares.
func (s *Session) releaseBody(e *core.Entry) { s.b.bodies.Release(sessionkv.Space(s.clientID), e) }

// eachEntry is storedQueue.each for a caller that does not hold s.mu.
func (s *Session) eachEntry(ctx context.Context, after uint64, fn func(e *core.Entry) bool) error {
	s.lock()
	defer s.unlock()
	return s.queue.each(ctx, after, math.MaxUint64, fn)
}

package engine

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// End ends the session and deletes its state [MQTT-4.1.0-2]. It may be called twice.
func (s *Session) End() {
	s.lock()
	cleanUp := s.markEnded()
	s.unlock()
	cleanUp()
}

// markEnded ends the session, so that no client can resume it. The caller holds s.mu, and calls
// cleanUp after it has released the lock.
func (s *Session) markEnded() (cleanUp func()) {
	if s.cleared != nil || s.phase == PhaseAsleep {
		return func() {}
	}
	s.releaseAllHeld(s.b.Nano())
	moved := !s.enter(PhaseEnded) // another node has the session
	s.cleared = make(chan struct{})
	remember := s.leaveHistory(moved)
	s.place.recordLastNumber()
	s.removeFromQuota()
	s.stopExpiry()
	if !moved {
		s.dropMissed()
	}
	s.removeFromAbsent()
	subs := slices.Collect(s.subs.All())
	var left []core.Entry
	s.queue.sweepSet().Abort(ErrSessionBusy)
	if !moved {
		left = s.reserveRemaining()
	}
	evicted := s.b.watchEviction()
	stored := s.durable
	// the successor redelivers the messages
	moved = moved || (stored && (evicted() || s.place.IsOutdated()))
	if !moved {
		s.sweepEnded()
	}
	quiescent := moved || s.isQuiescent()
	forget := func() {
		if s.durable && !moved {
			s.b.journal.Forget(s)
		}
		s.durable = false
	}
	if quiescent {
		forget()
	}
	return func() {
		remember()
		for _, sub := range subs {
			s.b.removeSubscription(sub)
		}
		if quiescent {
			s.clear(stored, moved)
			return
		}
		s.redeliverRemaining(left, evicted, func() {
			// The store keeps the session until now: if this node fails or stops before, its
			// successor redelivers its messages. The successor may be this node, when it has joined
			// again.
			moved = evicted() || s.b.cluster != nil && s.b.cluster.Context().Err() != nil
			s.lock()
			moved = moved || s.b.life.Err() != nil &&
				(s.queue.sweepSet().IsBusy() || s.queue.Reserved() > 0)
			forget()
			s.unlock()
			s.clear(stored, moved)
		})
	}
}

// clear is the last step of the end of a session. stored reports whether the journal had the
// session, and moved whether another node has it.
func (s *Session) clear(stored, moved bool) {
	if stored {
		s.b.journal.AwaitForgotten(s.b.life)
	}
	if s.b.cluster == nil && s.b.tenants.IsEnabled() { // the replicated state tells all nodes
		s.b.tenants.SessionEnded(s.clientID)
	}
	s.b.sessions.remove(s)
	close(s.cleared)
	if moved {
		return
	}
	if s.place != nil {
		s.place.proposeEnd()
	}
	if naming.IsReserved(s.clientID) {
		return
	}
	for _, observe := range s.b.hooks.SessionEnded {
		s.b.guard.Call(func() { observe(s.clientID) })
	}
}

// isQuiescent reports whether no message from the client is still being delivered, no message of a
// shared group is being redelivered, no sweep must end first, and no retained messages remain to be
// sent. The caller holds s.mu.
//
// The end of a session is recorded when it is quiescent. All nodes then forget who has had the
// messages from the client. If a recipient's node failed after that, before it has accepted such a
// message, the successor would give it to the recipient a second time.
func (s *Session) isQuiescent() bool {
	return s.queue.Open() == 0 && s.queue.Reserved() == 0 && !s.queue.sweepSet().IsBusy() &&
		(s.replays == nil || s.phase == PhaseEnded)
}

// isAwaited reports whether AwaitQuiescent has had to wait since the session was last quiescent.
// The caller holds s.mu.
func (s *Session) isAwaited() bool { return s.extras != nil && s.extras.quiescent != nil }

// notifyIfQuiescent wakes the callers of AwaitQuiescent if the session is quiescent.
func (s *Session) notifyIfQuiescent() {
	if s.isAwaited() && s.isQuiescent() {
		close(s.extras.quiescent)
		s.extras.quiescent = nil
		s.releaseExtras()
	}
}

// AwaitQuiescent returns when the session is quiescent. Until then it cannot move to another node:
// the client would send unanswered messages again there, and recipients might get both. Messages
// that are being redelivered would stay in the replicated state, and the successor of the next
// owner node would find them there, although other members have them.
func (s *Session) AwaitQuiescent(ctx context.Context) error {
	s.lock()
	if s.isQuiescent() {
		s.unlock()
		return nil
	}
	if !s.isAwaited() {
		s.ensureExtras().quiescent = make(chan struct{})
	}
	quiescent := s.extras.quiescent
	s.unlock()
	select {
	case <-quiescent:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// HasEnded reports whether the session has ended on this node.
func (s *Session) HasEnded() bool {
	s.lock()
	defer s.unlock()
	return s.cleared != nil
}

// AwaitCleared waits until the end of a session is complete. HasEnded must be true. If it fails,
// the client must not get a new session on any node: that would replace the stored session, whose
// messages for shared groups no other member may have yet.
func (s *Session) AwaitCleared(ctx context.Context) error {
	select {
	case <-s.cleared:
		return nil
	case <-ctx.Done():
		return errStillEnding
	}
}

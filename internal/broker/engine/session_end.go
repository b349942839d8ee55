package engine

import (
	"context"
	"errors"
	"slices"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// End ends the session and deletes its state [MQTT-4.1.0-2]. It may be called twice.
func (s *Session) End() {
	s.mu.Lock()
	cleanUp := s.markEnded()
	s.mu.Unlock()
	cleanUp()
}

// markEnded ends the session, so that no client can resume it. The caller holds s.mu, and calls
// cleanUp after it has released the lock.
func (s *Session) markEnded() (cleanUp func()) {
	if s.cleared != nil || s.phase == phase.Asleep {
		return func() {}
	}
	s.releaseAllHeld(s.b.Nano())
	moved := !s.enter(phase.Ended) // another node has the session
	s.cleared = make(chan struct{})
	remember := s.leaveHistory(moved)
	s.recordLastNumber()
	s.removeFromQuota()
	s.stopExpiry()
	if !moved {
		s.dropMissed()
	}
	s.removeFromAbsent()
	subs := slices.Collect(s.subs.All())
	var left []core.Entry
	if s.queue.Paged() != nil {
		s.b.pager.watch(s)
	}
	if s.paging.sweepSet().Abort(ErrSessionBusy) {
		s.notifyIfQuiescent()
	}
	if !moved {
		left = s.reserveRemaining()
	}
	held := s.servedEpoch
	evicted := s.b.watchEviction()
	stored := s.durable
	// the successor redelivers the messages
	moved = moved || (stored && (evicted() || s.IsOutdated()))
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
			s.clear(held, stored, moved)
			return
		}
		s.redeliverRemaining(left, evicted, func() {
			// The store keeps the session until now: if this node fails or stops before, its
			// successor redelivers its messages. The successor may be this node, when it has joined
			// again.
			moved = evicted() || s.b.cluster != nil && s.b.cluster.Context().Err() != nil
			s.mu.Lock()
			moved = moved || s.b.life.Err() != nil &&
				(s.paging.sweepSet().IsBusy() || s.queue.Reserved() > 0)
			forget()
			s.mu.Unlock()
			s.clear(held, stored, moved)
		})
	}
}

// clear is the last step of the end of a session. held is Session.servedEpoch. stored reports
// whether the journal had the session, and moved whether another node has it.
func (s *Session) clear(held uint64, stored, moved bool) {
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
	if s.b.cluster != nil {
		s.proposeEnd(held)
	}
	if isReserved(s.clientID) {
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
	return s.queue.Open() == 0 && s.queue.Reserved() == 0 && !s.paging.sweepSet().IsBusy() &&
		(s.replays == nil || s.phase == phase.Ended)
}

// notifyIfQuiescent wakes the callers of AwaitQuiescent if the session is quiescent. The caller
// holds s.mu.
func (s *Session) notifyIfQuiescent() {
	if s.readExtras().quiescent != nil && s.isQuiescent() {
		close(s.readExtras().quiescent)
		s.extras.quiescent = nil
		s.releaseExtras()
	}
}

// AwaitQuiescent returns when the session is quiescent. Until then it cannot move to another node:
// the client would send unanswered messages again there, and recipients might get both. Messages
// that are being redelivered would stay in the replicated state, and the successor of the next
// owner node would find them there, although other members have them.
func (s *Session) AwaitQuiescent(ctx context.Context) error {
	s.mu.Lock()
	if s.isQuiescent() {
		s.mu.Unlock()
		return nil
	}
	if s.readExtras().quiescent == nil {
		s.ensureExtras().quiescent = make(chan struct{})
	}
	quiescent := s.readExtras().quiescent
	s.mu.Unlock()
	select {
	case <-quiescent:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// HasEnded reports whether the session has ended on this node.
func (s *Session) HasEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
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

// proposeEnd tells the cluster that a session has ended; see SessionEnded.
func (s *Session) proposeEnd(held uint64) {
	cl := s.b.cluster
	cl.WithinTerm(func() {
		if !s.IsOutdated() {
			cl.SessionEnded(s.clientID, held)
		}
	})
}

// SessionEnded tells the cluster that a session has ended. held is the epoch of the last claim
// for which this node served it, 0 if there was none. A node that has claimed the client since
// keeps its claim.
func (cl *Cluster) SessionEnded(id string, held uint64) {
	sessionEnd{cl, id, held, cl.Term(), cl.State().Placement(id)}.propose()
}

// sessionEnd has the command that ends a session, and what was true when the session ended.
type sessionEnd struct {
	cl        *Cluster
	clientID  string
	held      uint64
	term      uint64
	placement *fsm.Placement // may be nil
}

// propose proposes the command. If the Replicator refuses it, the replicated log still has the
// session. So propose tries again, for as long as the command cannot end a later session.
func (e sessionEnd) propose() {
	cl := e.cl
	cl.Replicator().ProposeAsync(fsm.ReleaseCommand(e.clientID, e.held), func(_ any, err error) {
		if err == nil || errors.Is(err, errs.ErrResultUnknown) || cl.IsLeaving() {
			return
		}
		cl.Spawn(func() {
			if !cl.Sleep(StoreRetryInterval) {
				return
			}
			cl.WithinTerm(func() {
				if e.isDue() {
					e.propose()
				}
			})
		})
	})
}

// isDue reports whether the command would have an effect, and the ClientID was neither claimed nor
// failed over since the session ended. It is called inside WithinTerm.
func (e sessionEnd) isDue() bool {
	placed := e.cl.State().Placement(e.clientID)
	return e.term == e.cl.Term() && e.placement != nil &&
		placed.IsReleasedBy(e.cl.Name(), e.held) && placed.Epoch == e.placement.Epoch &&
		placed.FailoverIndex == e.placement.FailoverIndex && placed.Node == e.placement.Node
}

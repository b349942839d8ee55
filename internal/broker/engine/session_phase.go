package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/state/dedup"
)

// Phase is the state of a session on this node, between the first CONNECT here and the end of the
// session. Only enter changes it, and deletes the data of the old phase. The phase decides what
// happens to a message that arrives for the session; see Session.admit.
//
//	      claim, nothing to fetch
//	(new) ───────────────────────────────► Owned ◄────────────────┐
//	(new) ──► Fetching ──► Committing ─────► │                    │ the move failed
//	(new) ──► Restoring ───────────────────► │ ──► Transferring ──┘
//	Owned ──► Asleep           the session has become a record
//	any of these ──► Moved     the session has another owner node
//	any of these ──► Evicted   the cluster has evicted this node
//	any of these ──► Ended     the session has ended
type Phase uint8

// The phases of a session.
const (
	// PhaseOwned: this node owns the session, and has all of it.
	PhaseOwned Phase = iota
	// PhaseFetching: another node owns the session, which is being fetched from it. Messages that
	// arrive here are collected until then.
	PhaseFetching
	// PhaseCommitting: the whole session is here, but the replicated log (and the store, if the
	// nodes share one) does not name this node as its owner node yet.
	PhaseCommitting
	// PhaseRestoring: this node restored the session from a failed node. New messages are collected
	// until those that were on their way to the failed node have arrived.
	PhaseRestoring
	// PhaseTransferring: this node is sending the session to another node, but stays its owner node
	// until the replicated log names the other one.
	PhaseTransferring
	// PhaseMoved: another node owns the session, and has all of it. What is left here is being
	// deleted, which changes nothing in the cluster.
	PhaseMoved
	// PhaseEvicted: the cluster has evicted this node, and the session has failed over to another
	// node. What is left here is being deleted. Whoever waits for a change to be stored gets an
	// error.
	PhaseEvicted
	// PhaseEnded: the session has ended.
	PhaseEnded
	// PhaseAsleep: the session is a record, and this Session only describes it.
	PhaseAsleep
)

// PhaseData is what a session has only during its present phase. enter deletes it, so the next
// phase cannot find anything of it.
type PhaseData struct {
	// PhaseTransferring: the time at which the session entered the phase.
	Since time.Time

	// PhaseFetching and PhaseRestoring: the messages that have arrived so far.
	Collected []Collected
	// PhaseRestoring: the messages that were on their way to the failed node.
	Early []Collected
	// PhaseRestoring: the shared store gets the whole session when the failover ends; see
	// WriteRestored.
	Rewrite bool
	// PhaseCommitting: which messages the session has had at its previous owner node.
	History *dedup.History
}

// String names the phase for logs and tests.
func (p Phase) String() string {
	return [...]string{
		"owned", "fetching", "committing", "restoring", "transferring", "moved", "evicted", "ended",
		"asleep",
	}[p]
}

// lives reports whether the session can still change on this node.
func (p Phase) lives() bool { return p < PhaseMoved }

// collects reports whether new messages wait until older ones have arrived.
func (p Phase) collects() bool { return p == PhaseFetching || p == PhaseRestoring }

// arrives reports whether the session is moving here from a live node.
func (p Phase) arrives() bool { return p == PhaseFetching || p == PhaseCommitting }

// follows reports whether a session may change from the phase from to p.
func (p Phase) follows(from Phase) bool {
	//exhaustive:enforce
	switch p {
	case PhaseOwned:
		return from == PhaseOwned || from == PhaseCommitting || from == PhaseRestoring ||
			from == PhaseTransferring
	case PhaseFetching, PhaseRestoring:
		return from == PhaseOwned // a session that was just created
	case PhaseCommitting:
		return from == PhaseFetching
	case PhaseTransferring:
		return from == PhaseOwned || from == PhaseTransferring
	case PhaseMoved, PhaseEvicted, PhaseEnded:
		return from.lives()
	case PhaseAsleep:
		return from == PhaseOwned
	}
	return false
}

// enter changes the phase. If next cannot follow the present phase, for example because the session
// has ended, enter changes nothing and returns false. The caller holds s.mu, unless no other
// goroutine knows the session yet.
func (s *Session) enter(next Phase) bool {
	if !next.follows(s.phase) {
		if s.phase.lives() {
			s.b.log.Error("a session cannot change its phase like that", "client_id", s.clientID,
				"phase", s.phase.String(), "next", next.String())
		}
		return false
	}
	hasArrived := next == PhaseOwned && s.phase != PhaseTransferring
	s.phase = next
	if hasArrived && s.isStream() {
		s.openHistory()
	}
	if s.extras != nil {
		s.extras.PhaseData = PhaseData{}
		s.releaseExtras()
	}
	if next == PhaseTransferring {
		s.ensureExtras().Since = time.Now()
	}
	return true
}

// isValid reports whether the session lives, and this node has not been evicted since it got the
// session. Otherwise no change of the session is stored, and a wait for the journal may succeed at
// once. So nothing may be sent that the successor must know of. The caller holds s.mu.
func (s *Session) isValid() bool { return s.phase.lives() && !s.IsOutdated() }

// exists is isValid for a description, which a sleeping session has too. The caller holds s.mu.
func (s *Session) exists() bool { return s.isValid() || s.phase == PhaseAsleep && !s.IsOutdated() }

// serves reports whether the session may answer the packets of a connection. A session in
// PhaseEvicted keeps its connection until the kick has ended it. The caller holds s.mu.
func (s *Session) serves(c *Conn) bool { return s.conn == c && s.isValid() }

// isMoving reports whether the session is being moved, from this node or to it. Such a session
// gets no messages of its shared groups: the old node has already sent its queue, and if the move
// fails, the new node cannot return what it got. The caller holds s.mu.
func (s *Session) isMoving() bool {
	return s.phase.arrives() ||
		(s.phase == PhaseTransferring && s.b.cluster.MoveMayCommit(s.readExtras().Since))
}

// IsOutdated reports whether the cluster has evicted this node since it created or restored the
// session.
func (s *Session) IsOutdated() bool {
	cl := s.b.cluster
	return cl != nil && s.term.Load() != cl.Term()
}

// IsElsewhere reports whether the state of the session on this node is no longer valid, because
// another node has the session, or will get it.
func (s *Session) IsElsewhere() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase == PhaseMoved || s.phase == PhaseEvicted || s.IsOutdated()
}

// isOwned reports whether the session is complete on this node, and stays here.
func (s *Session) isOwned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase == PhaseOwned
}

// Lives reports whether the session can still change on this node.
func (s *Session) Lives() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase.lives()
}

package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/dedup"
)

// phase is the state of a session on this node, between the first CONNECT here and the end of the
// session. Only enter changes it. The phase decides what happens to a message that arrives for
// the session; see session.admit.
//
//	           claim elsewhere, nothing to bring
//	(new) ───────────────────────────────► home ◄──────────────┐
//	(new) ──► gathering ──► settling ──────► │                 │ the move failed
//	(new) ──► adopting ────────────────────► │ ──► departing ──┘
//	any of these ──► moved   the session has another home
//	any of these ──► lost    the cluster has given this node up
//	any of these ──► over    the session has ended
type phase uint8

const (
	// phaseOwned: this node is the home of the session: it has the whole session.
	phaseOwned phase = iota
	// phaseFetching: another node is the home, and the session is being fetched from it.
	// Messages that arrive here are collected until then.
	phaseFetching
	// phaseCommitting: the whole session is here, but the replicated log (and the store, if the
	// nodes share one) does not name this node as its home yet.
	phaseCommitting
	// phaseRestoring: this node inherited the session from a lost node. New messages are collected
	// until those that were on their way to the lost node have arrived.
	phaseRestoring
	// phaseTransferring: this node is sending the session to another node, but stays its home until
	// the replicated log names the other one.
	phaseTransferring
	// phaseMoved: another node is the home and has the whole session. What is left here is being
	// deleted, which changes nothing in the cluster.
	phaseMoved
	// phaseEvicted: the cluster has removed this node, and other nodes have inherited the session.
	// What is left here is being deleted. Whoever waits for a change to be stored gets an error.
	phaseEvicted
	// phaseEnded: the session has ended.
	phaseEnded
)

// phaseData is what a session has only during its present phase. enter deletes it, so the next
// phase cannot find anything of it.
type phaseData struct {
	since time.Time // the time at which the session entered the phase

	// phaseFetching and phaseRestoring: the messages that have arrived so far.
	collected []collected
	// phaseRestoring: the messages that were on their way to the lost node.
	early []collected
	// phaseRestoring: the shared store gets the whole session when the adoption ends; see
	// commonnotes.go.
	rewrite bool
	// phaseCommitting: which messages the session has had at its previous home.
	history *dedup.History
}

// String names the phase for logs and tests.
func (p phase) String() string {
	return [...]string{
		"home", "gathering", "settling", "adopting", "departing", "moved", "lost",
		"over",
	}[p]
}

// lives reports whether the session can still change on this node.
func (p phase) lives() bool { return p < phaseMoved }

// collects reports whether new messages wait until older ones have arrived.
func (p phase) collects() bool { return p == phaseFetching || p == phaseRestoring }

// arrives reports whether the session is moving here from a live node.
func (p phase) arrives() bool { return p == phaseFetching || p == phaseCommitting }

// follows reports whether a session may change from the phase from to p.
func (p phase) follows(from phase) bool {
	//exhaustive:enforce
	switch p {
	case phaseOwned:
		return from == phaseOwned || from == phaseCommitting || from == phaseRestoring ||
			from == phaseTransferring
	case phaseFetching, phaseRestoring:
		return from == phaseOwned // a session that was just created
	case phaseCommitting:
		return from == phaseFetching
	case phaseTransferring:
		return from == phaseOwned || from == phaseTransferring
	case phaseMoved, phaseEvicted, phaseEnded:
		return from.lives()
	}
	return false
}

// enter changes the phase. If next cannot follow the present phase, for example because the
// session has ended, enter changes nothing and returns false. The caller holds s.mu, or is the
// only one that knows the session.
func (s *session) enter(next phase) bool {
	if !next.follows(s.phase) {
		if s.phase.lives() {
			s.b.log.Error("a session cannot change its phase like that", "client_id", s.clientID,
				"phase", s.phase.String(), "next", next.String())
		}
		return false
	}
	s.phase, s.phaseData = next, phaseData{since: time.Now()}
	return true
}

// isValid reports whether the session lives, and this node has not been given up since it got the
// session. Otherwise no change of the session is stored, and a wait for the journal may succeed at
// once. So nothing may be sent that the heir must know of. The caller holds s.mu.
func (s *session) isValid() bool { return s.phase.lives() && !s.isOutdated() }

// serves reports whether the session may answer the packets of a connection. A session that was
// lost keeps its connection until the kick has ended it. The caller holds s.mu.
func (s *session) serves(c *conn) bool { return s.conn == c && s.isValid() }

// isMoving reports whether the session is being moved, from this node or to it. Such a session
// gets no messages of its shared groups: the old node has already sent its queue, and if the move
// fails, the new node cannot return what it got. The caller holds s.mu.
func (s *session) isMoving() bool {
	return s.phase.arrives() || (s.phase == phaseTransferring && s.b.cluster.moveMayCommit(s.since))
}

// isOutdated reports whether the cluster has given this node up since it created or inherited the
// session.
func (s *session) isOutdated() bool {
	n := s.b.cluster
	return n != nil && s.term.Load() != n.term()
}

// isElsewhere reports whether the state of the session on this node is no longer valid, because
// another node has the session, or will get it.
func (s *session) isElsewhere() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase == phaseMoved || s.phase == phaseEvicted || s.isOutdated()
}

// isOwned reports whether the session is complete on this node, and stays here.
func (s *session) isOwned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase == phaseOwned
}

// lives reports whether the session can still change on this node.
func (s *session) lives() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase.lives()
}

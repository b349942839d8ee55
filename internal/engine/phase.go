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
	// phaseHome: this node is the home of the session: it has the whole session.
	phaseHome phase = iota
	// phaseGathering: another node is the home, and the session is being fetched from it.
	// Messages that arrive here are collected until then.
	phaseGathering
	// phaseSettling: the whole session is here, but the replicated log (and the store, if the
	// nodes share one) does not name this node as its home yet.
	phaseSettling
	// phaseAdopting: this node inherited the session from a lost node. New messages are collected
	// until those that were on their way to the lost node have arrived.
	phaseAdopting
	// phaseDeparting: this node is sending the session to another node, but stays its home until
	// the replicated log names the other one.
	phaseDeparting
	// phaseMoved: another node is the home and has the whole session. What is left here is being
	// deleted, which changes nothing in the cluster.
	phaseMoved
	// phaseLost: the cluster has removed this node, and other nodes have inherited the session.
	// What is left here is being deleted. Whoever waits for a change to be stored gets an error.
	phaseLost
	// phaseOver: the session has ended.
	phaseOver
)

// phaseData is what a session has only during its present phase. enter deletes it, so the next
// phase cannot find anything of it.
type phaseData struct {
	since time.Time // the time at which the session entered the phase

	// phaseGathering and phaseAdopting: the messages that have arrived so far.
	collected []collected
	// phaseAdopting: the messages that were on their way to the lost node.
	early []collected
	// phaseAdopting: the shared store gets the whole session when the adoption ends; see
	// commonnotes.go.
	rewrite bool
	// phaseSettling: which messages the session has had at its previous home.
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
func (p phase) collects() bool { return p == phaseGathering || p == phaseAdopting }

// arrives reports whether the session is moving here from a live node.
func (p phase) arrives() bool { return p == phaseGathering || p == phaseSettling }

// follows reports whether a session may change from the phase from to p.
func (p phase) follows(from phase) bool {
	//exhaustive:enforce
	switch p {
	case phaseHome:
		return from == phaseHome || from == phaseSettling || from == phaseAdopting ||
			from == phaseDeparting
	case phaseGathering, phaseAdopting:
		return from == phaseHome // a session that was just created
	case phaseSettling:
		return from == phaseGathering
	case phaseDeparting:
		return from == phaseHome || from == phaseDeparting
	case phaseMoved, phaseLost, phaseOver:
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

// travels reports whether the session is being moved, from this node or to it. Such a session
// gets no messages of its shared groups: the old node has already sent its queue, and if the move
// fails, the new node cannot return what it got. The caller holds s.mu.
func (s *session) travels() bool {
	return s.phase.arrives() || (s.phase == phaseDeparting && s.b.cluster.mayBeAgreed(s.since))
}

// mayBeAgreed reports whether the replicated log may still get a move that began at a given time.
// A move has failed when this node has had its lease for moveTimeout since. Without a leader, the
// proposal of the other node waits for any length of time.
func (n *member) mayBeAgreed(began time.Time) bool {
	return time.Since(began) < moveTimeout || !n.c.Serving() ||
		time.Since(time.Unix(0, n.leased.Load())) < moveTimeout
}

package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/state/dedup"
)

// PhaseData is what a session has only during its present phase. enter deletes it, so the next
// phase cannot find anything of it.
type PhaseData struct {
	// phase.Transferring: the time at which the session entered the phase.
	Since time.Time

	// phase.Fetching and phase.Restoring: the messages that have arrived so far.
	Collected []Collected
	// phase.Restoring: the messages that were on their way to the failed node.
	Early []Collected
	// phase.Restoring: the shared store gets the whole session when the failover ends; see
	// WriteRestored.
	Rewrite bool
	// phase.Committing: which messages the session has had at its previous owner node.
	History *dedup.History
}

// enter changes the phase. If next cannot follow the present phase, for example because the session
// has ended, enter changes nothing and returns false. The caller holds s.mu, unless no other
// goroutine knows the session yet.
func (s *Session) enter(next phase.Phase) bool {
	if !next.Follows(s.phase) {
		if s.phase.Lives() {
			s.b.log.Error("a session cannot change its phase like that", "client_id", s.clientID,
				"phase", s.phase.String(), "next", next.String())
		}
		return false
	}
	hasArrived := next == phase.Owned && s.phase != phase.Transferring
	s.phase = next
	if hasArrived && s.isStream() {
		s.openHistory()
	}
	if s.extras != nil {
		s.extras.PhaseData = PhaseData{}
		s.releaseExtras()
	}
	if next == phase.Transferring {
		s.ensureExtras().Since = time.Now()
	}
	return true
}

// isValid reports whether the session lives, and this node has not been evicted since it got the
// session. Otherwise no change of the session is stored, and a wait for the journal may succeed at
// once. So nothing may be sent that the successor must know of. The caller holds s.mu.
func (s *Session) isValid() bool { return s.phase.Lives() && !s.IsOutdated() }

// exists is isValid for a description, which a sleeping session has too. The caller holds s.mu.
func (s *Session) exists() bool { return s.isValid() || s.phase == phase.Asleep && !s.IsOutdated() }

// serves reports whether the session may answer the packets of a connection. A session in
// phase.Evicted keeps its connection until the kick has ended it. The caller holds s.mu.
func (s *Session) serves(c *Conn) bool { return s.conn == c && s.isValid() }

// isMoving reports whether the session is being moved, from this node or to it. Such a session
// gets no messages of its shared groups: the old node has already sent its queue, and if the move
// fails, the new node cannot return what it got. The caller holds s.mu.
func (s *Session) isMoving() bool {
	return s.phase.Arrives() ||
		(s.phase == phase.Transferring && s.b.cluster.MoveMayCommit(s.readExtras().Since))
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
	return s.isAtAnotherNode()
}

// isAtAnotherNode is IsElsewhere for a caller that holds s.mu.
func (s *Session) isAtAnotherNode() bool {
	return s.phase == phase.Moved || s.phase == phase.Evicted || s.IsOutdated()
}

// isOwned reports whether the session is complete on this node, and stays here.
func (s *Session) isOwned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase == phase.Owned
}

// Lives reports whether the session can still change on this node.
func (s *Session) Lives() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase.Lives()
}

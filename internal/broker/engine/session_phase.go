package engine

// Phase is the state of a session on one node, between the first CONNECT there and the end of the
// session. It decides what happens to a message that arrives for the session.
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
	// PhaseAsleep: the session is a record, and the Session only describes it.
	PhaseAsleep
)

// String names the phase for logs and tests.
func (p Phase) String() string {
	return [...]string{
		"owned", "fetching", "committing", "restoring", "transferring", "moved", "evicted", "ended",
		"asleep",
	}[p]
}

// Lives reports whether the session can still change on this node.
func (p Phase) Lives() bool { return p < PhaseMoved }

// Collects reports whether new messages wait until older ones have arrived.
func (p Phase) Collects() bool { return p == PhaseFetching || p == PhaseRestoring }

// Arrives reports whether the session is moving here from a live node.
func (p Phase) Arrives() bool { return p == PhaseFetching || p == PhaseCommitting }

// Follows reports whether a session may change from the phase from to p.
func (p Phase) Follows(from Phase) bool {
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
		return from.Lives()
	case PhaseAsleep:
		return from == PhaseOwned
	}
	return false
}

// enter changes the phase. If next cannot follow the present phase, for example because the session
// has ended, enter changes nothing and returns false. The caller holds s.mu, unless no other
// goroutine knows the session yet.
func (s *Session) enter(next Phase) bool {
	if !next.Follows(s.phase) {
		if s.phase.Lives() {
			s.b.log.Error("a session cannot change its phase like that", "client_id", s.clientID,
				"phase", s.phase.String(), "next", next.String())
		}
		return false
	}
	hasArrived := next == PhaseOwned && s.phase != PhaseTransferring
	s.phase = next
	if next == PhaseOwned || !next.Lives() && next != PhaseAsleep {
		s.mark(phaseChanged)
	}
	if hasArrived {
		s.stream().noteOpening()
	}
	s.place.beginPhase(next)
	s.releaseExtras()
	return true
}

// isValid reports whether the session lives, and this node has not been evicted since it got the
// session. Otherwise no change of the session is stored, and a wait for the journal may succeed at
// once. So nothing may be sent that the successor must know of. The caller holds s.mu.
func (s *Session) isValid() bool { return s.phase.Lives() && !s.place.IsOutdated() }

// exists is isValid for a description, which a hibernating session has too. The caller holds s.mu.
func (s *Session) exists() bool {
	return s.isValid() || s.phase == PhaseAsleep && !s.place.IsOutdated()
}

// serves reports whether the session may answer the packets of a connection. A session in
// PhaseEvicted keeps its connection until the kick has ended it. The caller holds s.mu.
func (s *Session) serves(c *Conn) bool { return s.conn == c && s.isValid() }

// IsElsewhere reports whether the state of the session on this node is no longer valid, because
// another node has the session, or will get it.
func (s *Session) IsElsewhere() bool {
	s.lock()
	defer s.unlock()
	return s.isAtAnotherNode()
}

// isAtAnotherNode is IsElsewhere for a caller that holds s.mu.
func (s *Session) isAtAnotherNode() bool {
	return s.phase == PhaseMoved || s.phase == PhaseEvicted || s.place.IsOutdated()
}

// isOwned reports whether the session is complete on this node, and stays here.
func (s *Session) isOwned() bool {
	s.lock()
	defer s.unlock()
	return s.phase == PhaseOwned
}

// Lives reports whether the session can still change on this node.
func (s *Session) Lives() bool {
	s.lock()
	defer s.unlock()
	return s.phase.Lives()
}

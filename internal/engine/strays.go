package engine

import "github.com/shoalmq/shoal/packets"

// discardAll deletes all sessions after the cluster has removed this node, since its heirs have
// them.
func (n *clusterState) discardAll() {
	for _, s := range n.b.sessions.all() {
		if s.isElsewhere() || n.isStray(s) { // otherwise the session has moved here since
			s.abandon()
		}
	}
	_ = n.gate.pass(n.life)
	n.state.Delivered.ForgetLocal()
}

// isStray reports whether a session exists here although the replicated log never named this node
// as its home. This happens when its CONNECT was not accepted.
func (n *clusterState) isStray(s *session) bool {
	s.mu.Lock()
	arrives := s.phase.arrives()
	s.mu.Unlock()
	return !arrives && !n.state.IsHome(n.name(), s.clientID)
}

// disown records that another node has the session, so that this node no longer stores its
// changes. next is phaseMoved or phaseLost.
func (s *session) disown(next phase) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.enter(next) {
		s.durable = false
	}
}

// abandon deletes a session here without telling the cluster, since another node has it.
func (s *session) abandon() {
	c := s.letGo()
	s.disown(phaseMoved) // has no effect if the phase is phaseLost already
	s.mu.Lock()
	s.b.journal.drop(s)
	s.mu.Unlock()
	s.moveEnds(packets.ServerUnavailable)
	if c != nil {
		c.kick(kicked{
			code:   packets.ServerUnavailable,
			reason: "this node was separated from its cluster",
		})
	}
	s.end()
}

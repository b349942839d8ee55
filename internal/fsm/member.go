package fsm

import "slices"

// Member is a node that takes part.
type Member struct {
	Since     uint64 // the step in which it came
	Reference string // the node's ServerReference
	// FailedOver is the last step in which the node got sessions of a lost node, or its own back.
	FailedOver uint64
}

// Enter notes that a node takes part from here on, and returns whether it did before.
func (s *State) Enter(node string, m Member) (was bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, was = s.members[node]
	s.members[node], s.step = m, m.Since
	if losses := s.losses[node]; !was && len(losses) > 0 {
		losses = slices.Clone(losses) // readers hold no lock while they look at them
		losses[len(losses)-1].Back = m.Since
		s.losses[node] = losses
	}
	s.store.enter(node, m.Since)
	return was
}

// Leave notes that a node does not take part any more.
func (s *State) Leave(index uint64, node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.members, node)
	s.step = index
	s.store.leave(index, node, s.members)
}

// IsMember reports whether a node takes part.
func (s *State) IsMember(node string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.isMember(node)
}

// isMember is called with s.mu held.
func (s *State) isMember(node string) bool {
	_, is := s.members[node]
	return is
}

// Members returns the names of the nodes that take part, in order.
func (s *State) Members() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return sortedNames(s.members)
}

// References returns the ServerReferences of the nodes that take part and have one, by name.
func (s *State) References() map[string]string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	refs := make(map[string]string, len(s.members))
	for name, m := range s.members {
		if m.Reference != "" {
			refs[name] = m.Reference
		}
	}
	return refs
}

// IsCurrent reports whether what a node has sent is still good that had taken a step by then: the
// node has taken part since, without a break. What a node sent before the cluster gave it up comes
// late when a link heals; its publishers have not been answered, and send it again elsewhere.
func (s *State) IsCurrent(node string, step uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	m, is := s.members[node]
	return is && step >= m.Since
}

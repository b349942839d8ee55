package fsm

import "slices"

// Member is a node of the cluster.
type Member struct {
	Since     uint64 // the membership index at which it joined
	Reference string // the node's ServerReference
	// FailedOver is the last membership index at which the node got sessions of a failed node, or
	// its own back.
	FailedOver uint64
}

// Enter records that a node has joined, and reports whether it was a member already.
func (s *State) Enter(node string, m Member) (was bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, was = s.members[node]
	s.members[node] = m
	s.membershipIndex = m.Since
	if failures := s.failures[node]; !was && len(failures) > 0 {
		failures = slices.Clone(failures) // readers hold no lock while they look at them
		failures[len(failures)-1].Back = m.Since
		s.failures[node] = failures
	}
	s.store.enter(node, m.Since)
	return was
}

// Leave records that a node is no longer a member.
func (s *State) Leave(index uint64, node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.members, node)
	s.membershipIndex = index
	s.store.leave(index, node, s.members)
}

// IsMember reports whether a node is a member.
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

// Members returns the names of the members, sorted.
func (s *State) Members() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return sortedNames(s.members)
}

// References returns the ServerReferences of the members that have one, by name.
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

// IsCurrent reports whether a node has been a member without interruption since a membership index,
// so that what it sent at that index is still valid. What a node sent before its eviction may
// arrive late, when a link heals. Its publishers have no acknowledgement, and send it again
// elsewhere.
func (s *State) IsCurrent(node string, index uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	m, is := s.members[node]
	return is && index >= m.Since
}

package fsm

// Facts are the contents of a State. Tests may read them, and may change them instead of applying
// the commands that would have the same effect. Other goroutines must not use the State meanwhile;
// see ChangeForTest.
type Facts struct {
	// Placements has those that are not in records. See State.Placement.
	Placements map[string]*Placement
	// Sessions returns copies of the sessions. StoreForTest returns one for changes.
	Sessions func() map[string]*Session
	Failures map[string][]Failure
	Members  map[string]Member
	Store    *Store
	// Epoch and MembershipIndex are the last ones that the State has assigned.
	Epoch, MembershipIndex *uint64
}

// Facts returns the Facts of a State. They are invalid after Restore.
func (s *State) Facts() Facts {
	return Facts{
		Placements: s.placements, Sessions: s.copySessions, Failures: s.failures,
		Members: s.members, Store: &s.store,
		Epoch: &s.epoch, MembershipIndex: &s.membershipIndex,
	}
}

func (s *State) copySessions() map[string]*Session {
	copies := make(map[string]*Session)
	for id, sess := range s.view().allSessions {
		copies[id] = new(*sess)
		copies[id].SetCreator(sess.Creator())
	}
	return copies
}

// ChangeForTest lets a test change the Facts of a State that other goroutines use.
func (s *State) ChangeForTest(change func(f Facts)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s.Facts())
}

// StoreForTest returns the Session of a client, which a test may change. It creates the Session if
// there is none.
func (s *State) StoreForTest(clientID string) *Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess := s.ensureSession(clientID)
	s.changed = nil // the test may keep sess
	return sess
}

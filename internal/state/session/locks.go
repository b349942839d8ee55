package session

// With Conn.UseLocks, a message of which another member of its shared group may have a copy is sent
// only after the session has its delivery lock. SendQueued stops at such a message. The caller then
// gets the next ones from NextToLock, acquires their delivery locks without holding the session's
// mutex, calls ApplyLocks, and then SendQueued again.

// NeedsLock reports whether the entry needs a delivery lock before it is sent. Only the message of
// a shared group does, although earlier releases have stored other entries with Redelivered too.
func (e *Entry) NeedsLock() bool { return e.Redelivered && e.IsLockable() && e.State == Queued }

// locking is the state of a session's requests for delivery locks.
type locking struct {
	wanted    bool   // SendQueued has stopped at an entry that waits only for its lock
	open      bool   // a request waits for ApplyLocks
	pauses    int32  // see PauseGroups
	requested uint64 // the last entry that NextToLock has returned
	held      uint64 // the last entry that may be sent
}

// LockState is the state of the delivery lock of one entry.
type LockState byte

// The states of a delivery lock.
const (
	LockFree LockState = iota // the session must request it again
	LockHeld
	LockHeldElsewhere // another entry sends the message
)

// lockAhead is the number of entries that one call of NextToLock looks at.
const lockAhead = 256

// NextToLock returns copies of the next entries that need a lock, or nil if SendQueued does not
// wait for a new request. It returns only entries that are stored, since the other copies of a
// message are deleted when this one has the lock. If there are any, the caller must call
// ApplyLocks.
func (s *Session) NextToLock() (list []Entry) {
	if !s.locking.wanted || s.locking.open {
		return nil
	}
	for i := s.next; i < min(s.out.n, s.next+lockAhead); i++ {
		e := s.out.at(i)
		if s.paged != nil && e.Seq > s.paged.Through {
			break // locks are held in order, and the paged entries come first
		}
		if e.NeedsLock() && e.Seq > s.locking.held && (!s.held || e.Seq <= s.stored) {
			list = append(list, *e)
			s.locking.requested = max(s.locking.requested, e.Seq)
		}
	}
	s.locking.open = len(list) > 0
	return list
}

// IsLocking reports whether NextToLock may have returned an entry.
func (s *Session) IsLocking(e *Entry) bool { return e.NeedsLock() && e.Seq <= s.locking.requested }

// ApplyLocks ends a request for locks. It calls state for the entries in order, up to the first
// whose lock is free, and withdraws those that are locked elsewhere. It reports whether no lock was
// free.
func (s *Session) ApplyLocks(state func(e *Entry) LockState) (all bool) {
	s.locking.open = false
	defer s.compact()
	for i := s.next; i < s.out.n && s.out.at(i).Seq <= s.locking.requested; i++ {
		e := s.out.at(i)
		if !e.NeedsLock() || e.Seq <= s.locking.held {
			continue
		}
		switch state(e) {
		case LockFree:
			return false
		case LockHeld:
			s.locking.held = e.Seq
		case LockHeldElsewhere:
			s.finish(e, Withdrawn)
		}
	}
	return true
}

// PauseGroups makes SendQueued stop at the next QoS 2 message of a shared group, until ResumeGroups
// is called as often, or the connection ends. There must be a connection.
func (s *Session) PauseGroups() { s.locking.pauses++ }

// ResumeGroups undoes one call of PauseGroups on the same connection.
func (s *Session) ResumeGroups() { s.locking.pauses-- }

package session

// With Conn.UseLocks, a message of which another member of its shared group may have a copy is sent
// only after the session has won it. Pump stops at such a message. The caller then gets the next
// ones from Bid, has them awarded without holding the session's lock, calls Decide, and then Pump
// again.

// NeedsLock reports whether the session must win the entry before it sends it.
func (e *Entry) NeedsLock() bool { return e.Redelivered && e.QoS == 2 && e.State == Queued }

// contest is the state of the bids of a session.
type contest struct {
	wanted bool   // Pump has stopped at an entry that waits only for a bid
	open   bool   // a bid waits for Decide
	bid    uint64 // the last entry that Bid has returned
	won    uint64 // the last entry that may be sent
}

// LockState is the result of a bid for one entry.
type LockState byte

// The results of a bid.
const (
	LockFree LockState = iota // the session must bid again
	LockHeld
	LockHeldElsewhere // another entry sends the message
)

// bidReach is the number of entries that one bid looks at.
const bidReach = 256

// NextToLock returns copies of the next contested entries, or nil if Pump does not wait for a new bid. It
// returns only entries that are stored, since the other copies of a message are deleted when this
// one has won. If there are any, the caller must call Decide.
func (s *Session) NextToLock() (list []Entry) {
	if !s.contest.wanted || s.contest.open {
		return nil
	}
	for i := s.next; i < min(s.out.n, s.next+bidReach); i++ {
		e := s.out.at(i)
		if e.NeedsLock() && e.Seq > s.contest.won && (!s.held || e.Seq <= s.kept) {
			list = append(list, *e)
			s.contest.bid = max(s.contest.bid, e.Seq)
		}
	}
	s.contest.open = len(list) > 0
	return list
}

// IsLocking reports whether Bid may have returned an entry.
func (s *Session) IsLocking(e *Entry) bool { return e.NeedsLock() && e.Seq <= s.contest.bid }

// ApplyLocks ends a bid. It calls verdict for the entries in order, up to the first that is Undecided,
// and withdraws those that have lost. It reports whether all are decided.
func (s *Session) ApplyLocks(verdict func(e *Entry) LockState) (all bool) {
	s.contest.open = false
	defer s.tidy()
	for i := s.next; i < s.out.n && s.out.at(i).Seq <= s.contest.bid; i++ {
		e := s.out.at(i)
		if !e.NeedsLock() || e.Seq <= s.contest.won {
			continue
		}
		switch verdict(e) {
		case LockFree:
			return false
		case LockHeld:
			s.contest.won = e.Seq
		case LockHeldElsewhere:
			s.finish(e, Withdrawn)
		}
	}
	return true
}

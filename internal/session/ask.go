package session

// With Conn.Intercept, a message is sent only after the caller has allowed it. Pump stops at a message
// that is not allowed yet, and then Asks returns true. The caller gets the next messages from
// AppendToIntercept, decides about them without holding the session's lock, calls Answer for each, and
// then Pump again.

// NeedsIntercept reports whether Pump has stopped at a message that waits only for Answer.
func (s *Session) NeedsIntercept() bool { return s.asks }

// AppendToIntercept appends copies of the next entries that need an Answer, in order: at most most, and
// no more than the client can receive now.
func (s *Session) AppendToIntercept(list []Entry, most int) []Entry {
	if !s.asks {
		return list
	}
	most = min(most, s.conn.ReceiveMaximum-s.window)
	for i := s.next; i < s.out.n && most > 0; i++ {
		if e := s.out.at(i); e.State == Queued {
			list = append(list, *e)
			most--
		}
	}
	return list
}

// Intercepted reports whether the client may get the entry with the number seq. It must be called in
// the order of AppendToIntercept. An entry that has ended meanwhile is ignored.
func (s *Session) Intercepted(seq uint64, allowed bool) {
	if allowed {
		s.answered = max(s.answered, seq)
		return
	}
	for i := s.next; i < s.out.n; i++ {
		e := s.out.at(i)
		if e.Seq > seq {
			return
		}
		if e.Seq == seq && e.State == Queued {
			s.end(e, Withheld)
			return
		}
	}
}

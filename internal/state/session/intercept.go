package session

// With Conn.Intercept, a message is sent only after the caller has allowed it. SendQueued stops at
// a message that is not allowed yet, and then NeedsIntercept returns true. The caller gets the next
// messages from AppendToIntercept, decides about them without holding the session's lock, calls
// Intercepted for each, and then SendQueued again.

// NeedsIntercept reports whether SendQueued has stopped at a message that waits only for
// Intercepted.
func (s *Session) NeedsIntercept() bool { return s.needsIntercept }

// AppendToIntercept appends copies of the next entries that need a decision, in order: no more than
// limit, and no more than the client can receive now.
func (s *Session) AppendToIntercept(list []Entry, limit int) []Entry {
	if !s.needsIntercept {
		return list
	}
	limit = min(limit, int(s.conn.ReceiveMaximum)-s.window)
	for i := s.next; i < s.out.n && limit > 0; i++ {
		if e := s.out.at(i); e.State == Queued {
			list = append(list, *e)
			limit--
		}
	}
	return list
}

// Intercepted records whether the client may get the entry with the number seq. It must be called
// in the order of AppendToIntercept. An entry that has ended meanwhile is ignored.
func (s *Session) Intercepted(seq uint64, allowed bool) {
	if allowed {
		s.allowedUpTo = max(s.allowedUpTo, seq)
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

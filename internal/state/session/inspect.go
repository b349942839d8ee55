package session

// Conn returns the argument of the last Attach.
func (s *Session) Conn() Conn { return s.conn }

// EntriesAfter is Entries for the messages whose numbers are greater than seq, until fn returns
// false.
func (s *Session) EntriesAfter(seq uint64, fn func(e *Entry) bool) {
	for i := s.after(seq); i < s.out.n; i++ {
		if e := s.out.at(i); e.State != Done && !fn(e) {
			return
		}
	}
}

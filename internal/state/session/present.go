package session

// presence is a key of present: a message, and the shared group through which it came.
type presence struct {
	id    ID
	share string
}

// present counts the live entries of the queue by message, so that Has need not search the queue.
// Has creates it when it is first called, because most sessions do not need it. It is deleted
// when the queue is empty.
type present map[presence]int

// Has reports whether a message is queued or in flight that came through a shared group, or through
// an ordinary subscription if share is "".
func (s *Session) Has(id ID, share string) bool {
	if s.live == 0 {
		return false
	}
	if s.present == nil {
		s.present = make(present)
		s.Entries(s.arrives)
	}
	return s.present[presence{id, share}] > 0
}

// arrives counts a new entry.
func (s *Session) arrives(e *Entry) {
	if s.present == nil {
		return
	}
	s.present[presence{e.Msg.ID, e.Share}]++
}

// leaves counts an entry that is removed. The entry must still have its message.
func (s *Session) leaves(e *Entry) {
	if s.present == nil {
		return
	}
	s.present.take(presence{e.Msg.ID, e.Share})
	if len(s.present) == 0 {
		s.present = nil
	}
}

func (p present) take(which presence) {
	p[which]--
	if p[which] <= 0 {
		delete(p, which)
	}
}

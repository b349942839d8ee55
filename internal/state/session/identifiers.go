package session

// assign gives e a packet identifier that is not in use [MQTT-2.2.1-4]. The identifier follows
// from the number of the entry. So after a crash, a session that was stored before the PUBLISH
// was sent gives the message the same identifier again, and the client recognises it.
func (s *Session) assign(e *Entry) bool {
	id := idOf(e.Seq)
	if s.sent > 0 && (s.scattered || e.Seq-s.out.at(0).Seq >= ids) {
		// The client has left an early message unacknowledged while 65,535 later ones were sent.
		s.scattered = true
		for tries := 0; s.find(id) != nil; tries++ {
			if tries == ids {
				return false
			}
			id = id%ids + 1
		}
	}
	e.PacketID = id
	return true
}

// ids is the number of packet identifiers.
const ids = 65535

// IDOf returns the packet identifier of the entry with this number, unless the identifier is
// still in use.
func IDOf(seq uint64) uint16 { return idOf(seq) }

func idOf(seq uint64) uint16 { return uint16((seq-1)%ids) + 1 }

// find returns the entry in flight with this packet identifier, or nil.
func (s *Session) find(id uint16) *Entry {
	if s.sent == 0 {
		return nil
	}
	// Entries usually have consecutive numbers, so that the position can be calculated.
	guess := (int(id) - int(idOf(s.out.at(0).Seq)) + ids) % ids
	if guess < s.sent {
		if e := s.out.at(guess); e.PacketID == id && e.State != Done {
			return e
		}
	}
	// Behind a message that stays unanswered, the numbers have gaps.
	last := s.out.at(s.sent - 1).Seq
	if i := s.after(last - uint64((int(idOf(last))-int(id)+ids)%ids) - 1); i < s.sent {
		if e := s.out.at(i); e.PacketID == id && e.State != Done {
			return e
		}
	}
	for i := range s.sent {
		if e := s.out.at(i); e.PacketID == id && e.State != Done {
			return e
		}
	}
	return nil
}

package session

// assign gives e a packet identifier that is not in use [MQTT-2.2.1-4]. The identifier follows
// from the number of the entry. So after a crash, a session that was stored before the PUBLISH
// was sent gives the message the same identifier again, and the client recognises it.
func (s *Session) assign(e *Entry) bool {
	id := idOf(e.Seq)
	if s.sent > 0 && (s.scattered || s.IsLate() || e.Seq-s.out.at(0).Seq >= ids) {
		// The client has left an early message unacknowledged while 65,535 later ones were sent, or
		// e has been reserved meanwhile.
		s.scattered = true
		for tries := 0; s.find(id) != nil; tries++ {
			if tries == ids {
				return false
			}
			// A substitute follows from the number too. It is half a round away, so that the next
			// entries keep their identifiers.
			id = idOf(e.Seq + ids/2 + uint64(tries))
		}
	}
	e.PacketID = id
	if x := s.index(); x != nil {
		x[id] = e.Seq
	}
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
	if e := s.inFlight(last-uint64((int(idOf(last))-int(id)+ids)%ids), id); e != nil {
		return e
	}
	if seq, ok := s.ensureIndex()[id]; ok {
		return s.inFlight(seq, id)
	}
	return nil
}

// inFlight returns the entry with a number, if it is in flight with a packet identifier.
func (s *Session) inFlight(seq uint64, id uint16) *Entry {
	if i := s.after(seq - 1); i < s.sent {
		if e := s.out.at(i); e.PacketID == id && e.State != Done {
			return e
		}
	}
	return nil
}

// idIndex has the numbers of the entries in flight, by their packet identifiers. Some entries may
// have left the queue. A session has an idIndex from the first search whose position it cannot
// calculate, until nothing is in flight.
type idIndex map[uint16]uint64

// index returns the idIndex, or nil.
func (s *Session) index() idIndex {
	if s.pacing == nil {
		return nil
	}
	return s.pacing.index
}

func (s *Session) ensureIndex() idIndex {
	p := s.ensurePacing()
	if p.index == nil {
		p.index = make(idIndex)
		for i := range s.sent {
			if e := s.out.at(i); e.PacketID != 0 && e.State != Done {
				p.index[e.PacketID] = e.Seq
			}
		}
	}
	return p.index
}

func (s *Session) dropIndex() {
	if s.index() != nil {
		s.pacing.index = nil
	}
}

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
			id = s.ensureIndex().nextSubstitute()
		}
	}
	e.PacketID = id
	if x := s.index(); x != nil {
		x.numbers[id] = e.Seq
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
	if seq, ok := s.ensureIndex().numbers[id]; ok {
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

// idIndex finds the entries in flight whose positions cannot be calculated. A session has an
// idIndex from the first such search until nothing is in flight.
type idIndex struct {
	numbers    map[uint16]uint64 // by packet identifier; some entries may have left the queue
	substitute uint16            // the last result of nextSubstitute
}

// nextSubstitute returns the identifiers in turn. If each search for a free identifier began at the
// one that is in use, each search would pass the same unanswered messages.
func (x *idIndex) nextSubstitute() uint16 {
	x.substitute = x.substitute%ids + 1
	return x.substitute
}

// index returns the idIndex, or nil.
func (s *Session) index() *idIndex {
	if s.pacing == nil {
		return nil
	}
	return s.pacing.index
}

// ensureIndex is called only while an entry is in flight.
func (s *Session) ensureIndex() *idIndex {
	p := s.ensurePacing()
	if p.index == nil {
		// The substitutes begin half a round away, so that the next entries keep their identifiers.
		first := idOf(s.out.at(s.sent-1).Seq + ids/2)
		p.index = &idIndex{numbers: make(map[uint16]uint64), substitute: first}
		for i := range s.sent {
			if e := s.out.at(i); e.PacketID != 0 && e.State != Done {
				p.index.numbers[e.PacketID] = e.Seq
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

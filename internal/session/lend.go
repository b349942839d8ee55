package session

import (
	"cmp"
	"slices"
)

// Reserve removes the entries that fn chooses from the queue and returns them, in order, so that the
// caller can give them to another session. They are no longer sent, but remain in the log and
// count against the limits until the caller calls Given or RollBack for each. So no message is
// lost in a crash before the other session has it.
func (s *Session) Reserve(fn func(e *Entry) bool) []Entry {
	var lent []Entry
	for i := range s.out.n {
		e := s.out.at(i)
		if e.State == Done || !fn(e) {
			continue
		}
		if e.counted {
			s.window--
			s.flying -= e.Msg.Cost()
		}
		lent = append(lent, *e)
		s.leaves(e)
		e.State, e.counted, e.Msg, e.SubIDs = Done, false, nil, nil
	}
	s.lent = append(s.lent, lent...)
	slices.SortFunc(s.lent, func(a, b Entry) int { return cmp.Compare(a.Seq, b.Seq) })
	s.tidy()
	return lent
}

// Reserved returns the number of entries that are lent.
func (s *Session) Reserved() int { return len(s.lent) - s.returned }

// ReservedUnsent calls fn for the lent entries that were never sent, in the order of their numbers.
func (s *Session) ReservedUnsent(fn func(e *Entry)) {
	for i := range s.lent {
		if s.lent[i].State == Queued {
			fn(&s.lent[i])
		}
	}
}

// CommitReserved ends a lent entry, because another session has it.
func (s *Session) CommitReserved(seq uint64) {
	if e, ok := s.unlend(seq); ok {
		s.log.Ended(&e, Withdrawn)
	}
}

// RollBack returns a lent entry to the end of the queue, since later entries may have been sent. If
// the shared group has given the message to this session again meanwhile, it stays only there.
func (s *Session) RollBack(seq uint64) {
	e, ok := s.unlend(seq)
	if !ok {
		return
	}
	if e.Share != "" && s.Has(e.Msg.ID, e.Share) {
		s.log.Ended(&e, Withdrawn)
		return
	}
	again := e
	again.PossiblyDelivered = e.PossiblyDelivered || e.State == Sent
	again.Redelivered = true // the other session may have it, although this is not certain
	// All nodes know who has the message, or the exchange with its publisher is over. If the entry
	// were noted anew, a later exchange with the same packet identifier could be taken for this
	// one.
	again.Fresh = false
	s.push(again)
	s.log.Ended(&e, Withdrawn)
}

func (s *Session) unlend(seq uint64) (e Entry, ok bool) {
	i, ok := slices.BinarySearchFunc(s.lent, seq, func(e Entry, seq uint64) int {
		return cmp.Compare(e.Seq, seq)
	})
	if !ok || s.lent[i].State == Done {
		return e, false
	}
	e = s.lent[i]
	s.live--
	s.bytes -= e.Msg.Cost()
	s.lent[i] = Entry{Seq: seq, State: Done} // the list is shortened only occasionally
	s.returned++
	for len(s.lent) > 0 && s.lent[0].State == Done { // entries are usually returned in order
		s.lent = s.lent[1:]
		s.returned--
	}
	if s.returned > 64 && s.returned > len(s.lent)/2 {
		s.lent = slices.DeleteFunc(s.lent, func(e Entry) bool { return e.State == Done })
		s.returned = 0
	}
	if len(s.lent) == 0 {
		s.lent = nil
	}
	return e, true
}

// EachStored calls fn for every message that the log must have, in the order of their numbers: those of
// Entries and those that are lent.
func (s *Session) EachStored(fn func(e *Entry)) {
	lent := s.lent
	give := func() {
		if lent[0].State != Done {
			fn(&lent[0])
		}
		lent = lent[1:]
	}
	s.Entries(func(e *Entry) {
		for len(lent) > 0 && lent[0].Seq < e.Seq {
			give()
		}
		fn(e)
	})
	for len(lent) > 0 {
		give()
	}
}

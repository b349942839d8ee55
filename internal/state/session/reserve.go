package session

import (
	"cmp"
	"slices"
)

// reservations are the entries that Reserve has returned.
type reservations struct {
	entries []Entry // sorted by number
	ended   int     // number of entries that are committed or rolled back
}

func (r *reservations) all() []Entry {
	if r == nil {
		return nil
	}
	return r.entries
}

// Reserve removes the entries that fn chooses from the queue and returns them, in order, so that
// the caller can give them to another session. They are no longer sent, but remain in the log and
// count against the limits until the caller calls CommitReserved or RollBack for each. So no
// message is lost in a crash before the other session has it.
func (s *Session) Reserve(fn func(e *Entry) bool) []Entry { return s.reserve(0, s.out.n, fn) }

// ReserveWithin is Reserve for the entries with the numbers from first through last. It visits no
// other entries.
func (s *Session) ReserveWithin(first, last uint64, fn func(e *Entry) bool) []Entry {
	from := 0
	if first > 0 {
		from = s.after(first - 1)
	}
	return s.reserve(from, s.after(last), fn)
}

// reserve is Reserve for the entries from one position up to another.
func (s *Session) reserve(from, to int, fn func(e *Entry) bool) []Entry {
	var reserved []Entry
	for i := from; i < to; i++ {
		e := s.out.at(i)
		if e.State == Done || !fn(e) {
			continue
		}
		if e.counted > 0 {
			s.window--
			s.windowBytes -= int(e.counted)
		}
		reserved = append(reserved, *e)
		s.leaves(e)
		e.State = Done
		e.counted = 0
		e.Msg = nil
		e.SubIDs = nil
	}
	s.addReserved(reserved)
	s.compact()
	return reserved
}

func (s *Session) addReserved(entries []Entry) {
	s.appendReserved(entries...)
	slices.SortFunc(s.reserved.all(), func(a, b Entry) int { return cmp.Compare(a.Seq, b.Seq) })
}

func (s *Session) appendReserved(entries ...Entry) {
	if len(entries) == 0 {
		return
	}
	if s.reserved == nil {
		s.reserved = new(reservations)
	}
	s.reserved.entries = append(s.reserved.entries, entries...)
}

// IsReserved reports whether the entry with a number is reserved.
func (s *Session) IsReserved(seq uint64) bool {
	_, ok := s.findReserved(seq)
	return ok
}

// ForgetReserved ends a reserved entry without telling the Log, which deletes the whole queue.
func (s *Session) ForgetReserved(seq uint64) { s.unreserve(seq) }

// ReserveLast is Reserve for the entry that was pushed last, unless it has left the queue or was
// sent.
func (s *Session) ReserveLast() (reserved Entry, ok bool) {
	if s.out.n == 0 {
		return reserved, false
	}
	e := s.out.at(s.out.n - 1)
	if e.Seq != s.seq || e.State != Queued {
		return reserved, false
	}
	reserved = *e
	s.appendReserved(reserved)
	s.leaves(e)
	e.State = Done
	e.Msg = nil
	e.SubIDs = nil
	s.compact()
	return reserved, true
}

// Reserved returns the number of entries that are reserved.
func (s *Session) Reserved() int {
	if s.reserved == nil {
		return 0
	}
	return len(s.reserved.entries) - s.reserved.ended
}

// ReservedUnsent calls fn for the reserved entries that were never sent, in the order of their
// numbers.
func (s *Session) ReservedUnsent(fn func(e *Entry)) {
	reserved := s.reserved.all()
	for i := range reserved {
		if reserved[i].State == Queued {
			fn(&reserved[i])
		}
	}
}

// CommitReserved ends a reserved entry, because another member of its shared group has the message.
// That is never true of an entry without a group, which therefore returns to the queue.
func (s *Session) CommitReserved(seq uint64) {
	if i, ok := s.findReserved(seq); ok && s.reserved.entries[i].Share == "" {
		s.RollBack(seq)
	} else if e, ok := s.unreserve(seq); ok {
		s.log.Ended(&e, Withdrawn)
	}
}

// RemoveReserved ends a reserved entry that nobody else has. The caller reports why.
func (s *Session) RemoveReserved(seq uint64) {
	if e, ok := s.unreserve(seq); ok {
		s.log.Ended(&e, Removed)
	}
}

// RollBack returns a reserved entry to the end of the queue, since later entries may have been
// sent. If the shared group has delivered the message to this session again meanwhile, it stays
// only there.
func (s *Session) RollBack(seq uint64) { s.Requeue(seq, false) }

// Requeue is RollBack. If unrecorded is set, the other nodes do not know yet that this session has
// the message, so the new entry stays Fresh.
func (s *Session) Requeue(seq uint64, unrecorded bool) {
	e, ok := s.unreserve(seq)
	if !ok {
		return
	}
	if e.Share != "" && s.Has(e.Msg.ID, e.Share) {
		s.log.Ended(&e, Withdrawn)
		return
	}
	again := e
	again.PossiblyDelivered = e.PossiblyDelivered || e.State == Sent
	again.Redelivered = e.Share != "" // another member may have it, although this is not certain
	// Otherwise all nodes know who has the message, or its exchange with the publisher is over. If
	// the entry were recorded again, a later exchange with the same packet identifier could be
	// taken for this one.
	again.Fresh = e.Fresh && unrecorded
	s.push(&again)
	if g := s.gating(); g != nil {
		g.last = s.seq // the message is older than its new number
	}
	s.log.Ended(&e, Requeued)
}

func (s *Session) findReserved(seq uint64) (i int, ok bool) {
	i, ok = slices.BinarySearchFunc(s.reserved.all(), seq, func(e Entry, seq uint64) int {
		return cmp.Compare(e.Seq, seq)
	})
	return i, ok && s.reserved.entries[i].State != Done
}

func (s *Session) unreserve(seq uint64) (e Entry, ok bool) {
	i, ok := s.findReserved(seq)
	if !ok {
		return e, false
	}
	r := s.reserved
	e = r.entries[i]
	s.holes++
	cost := e.Msg.Cost()
	s.count(-1, -cost, -e.listedOf(cost))
	r.entries[i] = Entry{Seq: seq, State: Done} // the list is shortened only occasionally
	r.ended++
	for len(r.entries) > 0 && r.entries[0].State == Done { // usually they end in order
		r.entries = r.entries[1:]
		r.ended--
	}
	if r.ended > 64 && r.ended > len(r.entries)/2 {
		r.entries = slices.DeleteFunc(r.entries, func(e Entry) bool { return e.State == Done })
		r.ended = 0
	}
	if len(r.entries) == 0 {
		s.reserved = nil
	}
	return e, true
}

// EachStored calls fn for every message that the log must have, in the order of their numbers:
// those of Entries and those that are reserved.
func (s *Session) EachStored(fn func(e *Entry)) {
	reserved := s.reserved.all()
	next := func() {
		if reserved[0].State != Done {
			fn(&reserved[0])
		}
		reserved = reserved[1:]
	}
	s.Entries(func(e *Entry) {
		for len(reserved) > 0 && reserved[0].Seq < e.Seq {
			next()
		}
		fn(e)
	})
	for len(reserved) > 0 {
		next()
	}
}

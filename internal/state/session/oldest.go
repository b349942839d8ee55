package session

// A queue with Limits.DropOldest makes space by dropping its oldest unsent entries. It does so at
// once as far as they are in memory. If they are paged, it takes the new entry all the same and so
// has a surplus, which the caller removes from the store.

// IsDroppable is Entry.IsDroppable for an entry of this queue.
func (s *Session) IsDroppable(e *Entry) bool {
	return e.IsDroppable() || s.limits.IsLocal && e.State == Queued
}

// oldest returns the position of the oldest entry that can be dropped, or -1 if it may be paged.
func (s *Session) oldest() int {
	i := max(s.sent, int(s.gap))
	for ; i < s.out.n; i++ {
		e := s.out.at(i)
		if s.paged != nil && e.Seq > s.paged.From {
			break
		}
		if s.IsDroppable(e) {
			s.gap = uint32(i)
			return i
		}
		if s.paged != nil && e.State == Queued { // see dropAt
			break
		}
	}
	s.gap = uint32(i)
	return -1
}

// dropAt ends the entry that oldest has found. The first unsent entry lies before any range that
// leaves memory later, so it leaves no hole in one. A queue that drops an entry for each new one
// could otherwise never page out.
func (s *Session) dropAt(i int, why Why) {
	holes := s.holes
	isFirstUnsent := i == s.sent || s.paged != nil || s.limits.IsLocal
	s.end(s.out.at(i), why)
	if isFirstUnsent {
		s.holes = holes
	}
}

func (s *Session) dropOldest() bool {
	i := s.oldest()
	if i >= 0 {
		s.dropAt(i, QueueFull)
	}
	return i >= 0
}

// DropOldestWhile drops the oldest unsent entries in memory, until choose returns false for one.
func (s *Session) DropOldestWhile(choose func(*Entry) (Why, bool)) {
	for i := s.oldest(); i >= 0; i = s.oldest() {
		why, drops := choose(s.out.at(i))
		if !drops {
			return
		}
		s.dropAt(i, why)
	}
}

// DropsOldest returns Limits.DropOldest.
func (s *Session) DropsOldest() bool { return s.limits.DropOldest }

// reached returns the size in bytes up to which the queue has been allowed to grow. A limit that
// comes from the store falls as other queues grow, even those of other tenants. Such a limit stops
// the growth of this queue, but does not shorten it below this size.
func (s *Session) reached() int {
	if s.pacing == nil || s.pacing.reached == 0 {
		return s.bytes
	}
	return s.pacing.reached
}

// noteReached brings reached up to date before a message with a cost is pushed.
func (s *Session) noteReached(cost int) {
	if s.pacing == nil && !s.full(cost) {
		return
	}
	size, reached := s.bytes+cost, s.reached()
	if size < reached-reached/16 { // messages have left, and not only to make space for a new one
		reached = size
	}
	s.ensurePacing().reached = max(reached, min(size, s.limits.Most(s.log.Tenant()).Bytes))
}

// HasSurplus reports whether the queue must drop its oldest entries, even after some have left.
func (s *Session) HasSurplus(leaving Size) bool {
	size := Size{s.live - leaving.Len, s.bytes - leaving.Bytes}
	return s.limits.DropOldest && size.exceeds(s.most()) &&
		(!s.attached || size.exceeds(Size{s.limits.QueuedMessages, s.limits.QueuedBytes}))
}

// SurplusLen returns about how many entries the surplus has, and at least 1.
func (s *Session) SurplusLen() int { return max(1, s.over(s.most(), 0)) }

// DropSurplus drops as much of the surplus as is in memory.
func (s *Session) DropSurplus() {
	s.DropOldestWhile(func(*Entry) (Why, bool) { return QueueFull, s.HasSurplus(Size{}) })
}

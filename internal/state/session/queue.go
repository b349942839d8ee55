package session

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/pace"
)

// Push appends a QoS 1 or 2 message to the queue, and reports whether there was space. If the queue
// is full, Push drops this message or the oldest ones. An empty queue accepts a message of any
// size, since the message could otherwise never be delivered. SendQueued sends the message.
func (s *Session) Push(e Entry) bool { return s.pushWithinLimits(&e) }

func (s *Session) pushWithinLimits(e *Entry) bool {
	cost := e.Msg.Cost()
	if s.limits.DropOldest && s.limits.Overflow.Bytes {
		s.noteReached(cost)
	}
	for s.full(cost) {
		mayDrop := s.limits.DropOldest && cost <= max(s.limits.QueuedBytes, s.most().Bytes)
		if mayDrop && s.dropOldest() {
			continue
		}
		if mayDrop && s.paged != nil {
			break // see HasSurplus
		}
		s.refuse(*e)
		return false
	}
	s.push(e)
	return true
}

// refuse reports an entry that is not queued. Only this copy of it is allocated.
func (s *Session) refuse(e Entry) { s.log.Ended(&e, QueueFull) }

// Offer is Push for a message whose publisher can be slowed down. With Limits.Wait, a full queue
// accepts more messages as long as the client acknowledges some.
func (s *Session) Offer(e *Entry, now int64) (p pace.Pressure, taken bool) {
	if e.Broadcast && s.pacing == nil && !s.attached && !s.full(e.Msg.Cost()) {
		return p, s.pushWithinLimits(e) // pacing would take more memory than the entry
	}
	pacing := s.ensurePacing()
	progress := &pacing.progress
	switch {
	case s.live == 0:
		progress.Empty(now)
		pacing.endCatchUpIfShort(0)
	case !s.limits.Wait:
	case 2*s.live >= s.limits.QueuedMessages || 2*s.bytes >= s.limits.QueuedBytes:
		if cost := e.Msg.Cost(); s.full(cost) || s.attached && s.slowsDown(cost) {
			return s.offerFull(e, cost, now)
		}
		progress.Look(now)
	default:
		progress.CaughtUp()
		pacing.endCatchUpIfShort(s.live)
	}
	return p, s.pushWithinLimits(e)
}

func (s *Session) offerFull(e *Entry, cost int, now int64) (p pace.Pressure, taken bool) {
	p, taken = s.pressure(cost, now)
	taken = taken || !s.full(cost)
	if taken {
		s.push(e)
	} else if e.Share == "" { // otherwise another member of the group may take it
		s.refuse(*e)
	}
	return p, taken
}

// MayExceed reports whether the queue is full, but may have expired messages that are not in
// memory, and stays within twice its limits with m.
func (s *Session) MayExceed(m *Message, now int64) bool {
	cost := m.Cost()
	return s.MayHaveExpired(now) && s.full(cost) && s.size().fitsTwice(s.most(), cost)
}

// OfferBeyond is Offer after MayExceed. It takes the entry, and reports whether Offer would have.
func (s *Session) OfferBeyond(e *Entry, now int64) (p pace.Pressure, allowed bool) {
	if s.limits.Wait && s.attached {
		p, allowed = s.pressure(e.Msg.Cost(), now)
	}
	s.push(e)
	return p, allowed
}

// pressure returns what a full queue asks of the publisher, and whether it takes the message.
func (s *Session) pressure(cost int, now int64) (p pace.Pressure, taken bool) {
	if !s.attached {
		return pace.Pressure{Full: true}, false
	}
	progress := &s.ensurePacing().progress
	if s.hasShrunk(cost) {
		progress.Look(now)
		return p, true
	}
	p.Full = true
	allowed := Size{s.limits.QueuedMessages, s.limits.QueuedBytes} // beyond the target
	target := s.target(cost)
	over := s.over(target, cost)
	bytes := s.bytes + cost
	if delay, waits := progress.Delay(over, now); waits {
		p.Delay = delay
		p.Lags = progress.Lags(now)
		p.Overfull = over > allowed.Len/2 || bytes-target.Bytes > allowed.Bytes/2
		most := s.limits.Most(s.log.Tenant())
		taken = over <= allowed.Len && bytes-target.Bytes <= allowed.Bytes &&
			s.live/maxCatchUpFactor < most.Len && bytes/maxCatchUpFactor <= most.Bytes
	}
	taken = taken || s.limits.BurstBytes > 0 && !progress.IsStalled(now) &&
		bytes-s.limits.QueuedBytes <= s.limits.BurstBytes
	return p, taken
}

// target returns the size to which slower publishers are meant to bring the queue back.
func (s *Session) target(cost int) Size {
	target := Size{s.limits.QueuedMessages, s.limits.QueuedBytes}
	if s.full(cost) {
		target = s.limits.Most(s.log.Tenant())
	}
	if c := s.catchingUp(); c != nil {
		target = Size{max(target.Len, c.from.Len), max(target.Bytes, c.from.Bytes)}
	}
	return target
}

// over returns how many messages must leave the queue before one of this cost fits into a size.
func (s *Session) over(size Size, cost int) int {
	over := max(0, s.live+1-size.Len)
	if bytes := s.bytes + cost - size.Bytes; bytes > 0 {
		over = max(over, 1+int(int64(bytes)*int64(s.live)/int64(s.bytes)))
	}
	return over
}

// Overfull reports whether the queue is over the limits at which publishers are slowed down.
func (s *Session) Overfull() bool {
	return s.size().exceeds(Size{s.limits.QueuedMessages, s.limits.QueuedBytes})
}

// Exceeds reports whether a queue of this size would have more than it may take.
func (s *Session) Exceeds(size Size) bool { return size.exceeds(s.most()) }

func (size Size) exceeds(limit Size) bool {
	return size.Len > limit.Len || size.Bytes > limit.Bytes && size.Len > 1
}

// DropsUnsent reports whether further messages may soon push out some that are not sent yet.
func (s *Session) DropsUnsent() bool {
	return s.limits.DropOldest &&
		(2*s.live >= s.limits.QueuedMessages || 2*s.bytes >= s.limits.QueuedBytes)
}

// full reports whether there is no space for a message.
func (s *Session) full(cost int) bool {
	return (!s.attached || s.slowsDown(cost)) && s.size().lacksRoom(s.most(), cost)
}

// slowsDown reports whether the queue would be full without its Overflow.
func (s *Session) slowsDown(cost int) bool {
	return s.size().lacksRoom(Size{s.limits.QueuedMessages, s.limits.QueuedBytes}, cost)
}

func (s *Session) size() Size { return Size{s.live, s.bytes} }

func (size Size) lacksRoom(limit Size, cost int) bool {
	return size.Len > 0 && (size.Len >= limit.Len || size.Bytes+cost > limit.Bytes)
}

// Full reports whether Push would drop m or others.
func (s *Session) Full(m *Message) bool { return s.full(m.Cost()) }

// searchPause is the time after a search of the queue, for each entry, in which Expire does not
// search again. It is much longer than the search takes. For 100,000 entries it is 0.1 s.
const searchPause = int64(time.Microsecond)

// Expire removes messages that have expired [MQTT-3.3.2-5], if there is otherwise no space for m.
func (s *Session) Expire(m *Message, now int64) {
	if s.firstExpiry != 0 && s.full(m.Cost()) {
		s.ExpireDue(now)
	}
}

// CanExpire reports whether a queued message in memory may have a Message Expiry Interval.
func (s *Session) CanExpire() bool { return s.firstExpiry != 0 && !s.limits.KeepsExpired }

func (s *Session) isExpiryDue(now int64) bool {
	return s.CanExpire() && now >= max(s.firstExpiry, s.nextSearch)
}

// ExpireDue is Expire for a queue that need not be full.
func (s *Session) ExpireDue(now int64) {
	if !s.isExpiryDue(now) {
		return
	}
	s.firstExpiry = 0
	s.nextSearch = now + int64(s.out.n)*searchPause
	for i := s.sent; i < s.out.n; i++ {
		e := s.out.at(i)
		switch {
		case !e.IsDroppable() || e.Msg.Expires == 0:
		case e.Msg.Expired(now):
			s.finish(e, Expired)
		default:
			s.expiresAt(e.Msg.Expires)
		}
	}
	s.compact()
}

// expiresAt updates firstExpiry for a new entry.
func (s *Session) expiresAt(at int64) { s.firstExpiry = Earlier(s.firstExpiry, at) }

// PushUnlimited is Push for a caller that applies limits of its own. It returns the number of the
// entry.
func (s *Session) PushUnlimited(e Entry) (seq uint64) {
	s.push(&e)
	return s.seq
}

func (s *Session) push(e *Entry) {
	s.seq++
	if e.QoS == 2 {
		s.hasNewQoS2 = true
	}
	cost := e.Msg.Cost()
	s.count(1, cost, e.listedOf(cost))
	s.expiresAt(e.Msg.Expires)
	p := s.out.push(e)
	p.Seq = s.seq
	p.State = Queued
	p.PacketID = 0
	p.counted = 0
	s.arrives(p)
	s.log.Enqueued(p)
}

// end ends the delivery of an entry, and removes completed entries from the front of the queue.
func (s *Session) end(e *Entry, why Why) {
	s.finish(e, why)
	s.compact()
}

// finish ends the delivery of an entry without moving any entries.
func (s *Session) finish(e *Entry, why Why) {
	if e.State == Queued {
		s.holes++
	}
	cost := int(e.counted)
	if cost > 0 {
		s.window--
		s.windowBytes -= cost
	} else {
		cost = e.Msg.Cost()
	}
	if why == Acknowledged {
		s.ensurePacing().progress.Taken()
	}
	if e.State == Sent && (why == Acknowledged || why == Refused) {
		s.ensurePacing().rate.Add()
	}
	s.count(-1, -cost, -e.listedOf(cost))
	if x := s.index(); x != nil {
		delete(x, e.PacketID)
	}
	e.State = Done
	e.counted = 0
	s.leaves(e)
	s.log.Ended(e, why)
	e.Msg, e.SubIDs = nil, nil
}

func (s *Session) compact() {
	for s.out.n > 0 && s.out.at(0).State == Done {
		s.out.pop()
		s.next = max(0, s.next-1)
		s.sent = max(0, s.sent-1)
		s.gap = max(1, s.gap) - 1
	}
	if s.sent == 0 {
		s.scattered = false
		s.dropIndex()
	}
	inMemory := s.live
	if s.paged != nil {
		inMemory -= s.paged.Len
	}
	if s.out.n > 4*inMemory+256 {
		s.sent, s.next = s.out.compact(s.sent, s.next)
		s.gap = 0
	}
}

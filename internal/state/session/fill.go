package session

// Fill says how full a queue is at one moment. It lets an explanation say what Offer would find,
// without changing the queue.
type Fill struct {
	size Size
	// expired is the part of size that Expire would drop.
	expired Size
	// most is Session.most, and unslowed the same without the Overflow.
	most, unslowed           Size
	attached, mayHaveExpired bool
}

// most is Limits.Most for this queue. While queues stay in memory, the default limits protect only
// the memory, so they do not count a backlog that is in the store from before.
func (s *Session) most() Size {
	o := &s.limits.Overflow
	if !o.Messages && !o.Bytes {
		return Size{s.limits.QueuedMessages, s.limits.QueuedBytes}
	}
	tenant := s.log.Tenant()
	most := s.limits.Most(tenant)
	if s.limits.DropOldest && o.Bytes && o.Store.QueueRoom(tenant) > 0 {
		most.Bytes = max(most.Bytes, s.reached())
		return most
	}
	if s.paged == nil || o.Store.QueueRoom(tenant) > 0 {
		return most
	}
	if o.Messages {
		most.Len += s.paged.Len
	}
	if o.Bytes {
		most.Bytes += s.paged.Bytes
	}
	return most
}

// Fill describes the queue.
func (s *Session) Fill(now int64) Fill {
	f := Fill{
		size: s.size(), attached: s.attached, mayHaveExpired: s.MayHaveExpired(now),
		most: s.most(), unslowed: Size{s.limits.QueuedMessages, s.limits.QueuedBytes},
	}
	for i := s.sent; i < s.out.n && s.isExpiryDue(now); i++ {
		if e := s.out.at(i); e.IsDroppable() && e.Msg.Expired(now) {
			f.expired.Len++
			f.expired.Bytes += e.Msg.Cost()
		}
	}
	return f
}

// For returns the size of the queue after Expire for a message with a cost, and the result of
// MayExceed then.
func (f Fill) For(cost int) (size Size, mayExceed bool) {
	size = f.size
	isFull := func() bool {
		return (!f.attached || size.lacksRoom(f.unslowed, cost)) && size.lacksRoom(f.most, cost)
	}
	if isFull() {
		size = Size{size.Len - f.expired.Len, size.Bytes - f.expired.Bytes}
	}
	return size, f.mayHaveExpired && isFull() && size.fitsTwice(f.most, cost)
}

// fitsTwice reports whether a queue stays within twice a limit with one more message.
func (size Size) fitsTwice(limit Size, cost int) bool {
	return size.Len/2 < limit.Len && (size.Bytes+cost)/2 <= limit.Bytes
}

package engine

// Most changes of a session have consequences: messages can be sent, entries leave memory, somebody
// wakes up. The code that changes a session does not take these steps. It marks what has changed,
// and unlock runs the steps that follow from that, once and in one order. The queue, the phase and
// the connection mark their own changes, so most code marks nothing at all.
//
// To add a step, give it a bit, add the bit to the changes that make it due, and call it in settle.
//
// What the store must record is not such a step. It is part of the change, because the order of the
// records matters after a crash.

// due is a set of steps.
type due uint8

// The steps, in their order. One may make a later one due, but not an earlier one.
const (
	dueTrim      due = 1 << iota // drop the oldest entries, and those that are replaced
	dueSend                      // send what the client may get now
	dueCount                     // count the queue in the limits that it shares with others
	dueWatch                     // count the paged entries, and note when they expire
	duePage                      // start to move entries out of memory, or back
	dueWake                      // wake those who wait for space in the queue
	dueHibernate                 // let the session of an offline client hibernate soon
)

// The changes that make several steps due.
const (
	entriesChanged = dueCount | duePage | dueWake
	connChanged    = entriesChanged | dueHibernate
	phaseChanged   = dueWatch | duePage
)

// mark makes steps due. The caller holds s.mu, unless no other goroutine knows the session yet. The
// steps then wait for its first unlock.
func (s *Session) mark(steps due) { s.due |= steps }

func (s *Session) lock() { s.mu.Lock() }

// unlock runs the steps that are due, releases the lock, and writes what they have sent.
func (s *Session) unlock() {
	c := s.conn
	if s.due != 0 && c != nil && c.sendDue.Load() {
		s.due &^= entriesChanged // the next Flush runs these once, for a whole batch of messages
	}
	if s.due == 0 && !s.isAwaited() {
		s.mu.Unlock()
		return
	}
	var now int64 // the time matters only for a connected client
	if c != nil {
		now = s.b.Nano()
	}
	flushes := s.due&dueSend != 0 && c != nil && c.local == nil // the application has no outbox
	s.settle(now)
	s.mu.Unlock()
	if flushes {
		c.Flush()
	}
}

// settle runs the steps that are due. The caller holds s.mu.
func (s *Session) settle(now int64) {
	if s.takeDue(dueTrim) {
		s.trim()
	}
	if s.takeDue(dueSend) {
		s.sendQueued(now)
	}
	if s.takeDue(dueCount) {
		s.updateQueuedBytes()
	}
	if s.b.pager == nil {
		s.due &^= dueWatch | duePage
	}
	if s.takeDue(dueWatch) {
		s.queue.watchPaged()
	}
	if s.takeDue(duePage) {
		s.queue.page(now)
	}
	if s.takeDue(dueWake) {
		s.wakeWriters()
	}
	if s.takeDue(dueHibernate) {
		s.sleepLater()
	}
	s.notifyIfQuiescent() // it needs no mark, because it is cheap to ask
}

// takeDue reports whether a step is due, and removes its mark.
func (s *Session) takeDue(step due) bool {
	isDue := s.due&step != 0
	s.due &^= step
	return isDue
}

// sendNow fills the outbox before the lock is released, for a caller that adds packets behind the
// messages, or flushes the connection itself. The caller holds s.mu.
func (s *Session) sendNow(now int64) {
	s.mark(dueSend)
	s.settle(now)
}

// Visit calls fn with the session's lock held, as the session calls the methods of its store. So
// fn may use what those may use. It must not block while it has the lock.
func (s *Session) Visit(fn func()) {
	s.lock()
	defer s.unlock()
	fn()
}

package poll

import "time"

const (
	// tick is by how much a turn may come later than the read deadline.
	tick  = 50 * time.Millisecond
	slots = 2048
)

// wheel is a hashed timer wheel of read deadlines. Each slot is a list of the sockets that are due
// at its tick in this or a later revolution. It is guarded by the Poller's lock.
type wheel struct {
	slots [slots]*socket
	done  int64 // the last tick that was handled
	timer *time.Timer
	setAt int64 // the tick for which the timer is set; 0 if it is not
}

// wheelLink is a socket's place in a list.
type wheelLink struct {
	next *socket
	prev **socket // what points to this socket; nil if it is in no list
}

// add adds a socket that has a deadline and is not in the wheel.
func (w *wheel) add(s *socket, now time.Duration) {
	if w.setAt == 0 { // the wheel is empty, and has stood still
		w.done = int64(now / tick)
	}
	at := max(int64(s.readDeadline/tick), w.done) + 1
	head := &w.slots[at%slots]
	s.link = wheelLink{next: *head, prev: head}
	if *head != nil {
		(*head).link.prev = &s.link.next
	}
	*head = s
	if w.setAt == 0 || at < w.setAt {
		w.set(at, now)
	}
}

func (w *wheel) set(at int64, now time.Duration) {
	w.setAt = min(at, w.done+slots)
	w.timer.Reset(time.Duration(w.setAt)*tick - now)
}

// remove removes a socket if it is in the wheel.
func (*wheel) remove(s *socket) {
	l := s.link
	if l.prev == nil {
		return
	}
	*l.prev = l.next
	if l.next != nil {
		l.next.link.prev = l.prev
	}
	s.link = wheelLink{}
}

// advance removes the sockets that are due and calls due for each. It sets the timer for the next
// slot that is not empty.
func (w *wheel) advance(now time.Duration, due func(*socket)) {
	last := int64(now / tick)
	for at := max(w.done, last-slots) + 1; at <= last; at++ {
		for s := w.slots[at%slots]; s != nil; {
			next := s.link.next
			if s.readDeadline <= now {
				w.remove(s)
				due(s)
			}
			s = next
		}
	}
	w.done = last
	w.setAt = 0
	for at := last + 1; at <= last+slots; at++ {
		if w.slots[at%slots] != nil {
			w.set(at, now)
			return
		}
	}
}

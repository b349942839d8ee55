package engine

import (
	"slices"

	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// All retained messages of a SUBSCRIBE come before the messages that are published after its
// SUBACK, since programs take the first ordinary message for the end of the retained ones. Those
// are sent a few at a time, so the later messages are held meanwhile. One of QoS 1 or 2 is a
// reserved entry of the queue: it is stored and counts against the limits, even if it expires
// meanwhile. It goes to the end of the queue afterwards. Messages of shared groups are not held.

// maxHeldBytes limits the held entries of a stored session, because they cannot be paged out.
// Beyond it they pass the retained messages.
const maxHeldBytes = 16 << 20

// holdLast holds the entry that was just put into the queue. The caller holds s.mu, and s.replays
// is not nil.
func (s *Session) holdLast(now int64) {
	r := s.replays
	e, ok := s.queue.ReserveLast()
	if !ok {
		return
	}
	rp := r.list[len(r.list)-1]
	rp.held = append(rp.held, e)
	r.heldQueued += e.Msg.Cost()
	if r.heldQueued > maxHeldBytes && s.durable {
		s.releaseAllHeld(now)
	}
}

// holdQoS0 holds a message of QoS 0, or returns false if too many wait. The caller holds s.mu, and
// s.replays is not nil.
func (s *Session) holdQoS0(c *Conn, e core.Entry) bool {
	r := s.replays
	c.mu.Lock()
	room := c.hasRoomForQoS0(c.unsentBytes() + r.heldQoS0)
	c.mu.Unlock()
	if room {
		rp := r.list[len(r.list)-1]
		rp.held = append(rp.held, e)
		r.heldQoS0 += e.Msg.Cost()
	}
	return room
}

// releaseHeld passes on the messages that have waited for the first n replays. The caller holds
// s.mu, and calls sendQueued afterwards.
func (s *Session) releaseHeld(n int, now int64) {
	if w := s.b.journalOf(s.clientID).KVWriter(); w != nil {
		// A crash must not find both the old entry of a message and the new one.
		w.JoinAtomic()
		defer w.EndAtomic()
	}
	list := s.replays.list
	released := make(map[string]bool)
	for _, rp := range list[:n] {
		for i := range rp.held {
			if e := &rp.held[i]; e.Seq != 0 && n < len(list) {
				released[e.Msg.TopicName] = true
			}
		}
		s.releaseHeldOf(rp, now)
	}
	for _, rp := range list[n:] {
		s.holdAgain(rp, released)
	}
}

// holdAgain gives new numbers to the held messages with these topics. Stores and backups have
// entries in the order of their numbers, so they would otherwise come before the older messages
// that have just gone to the end of the queue (guarantee 8).
func (s *Session) holdAgain(rp *replay, topics map[string]bool) {
	for i := range rp.held {
		e := &rp.held[i]
		if !topics[e.Msg.TopicName] || !s.queue.IsReserved(e.Seq) {
			continue
		}
		s.requeueHeld(e)
		if again, ok := s.queue.ReserveLast(); ok {
			*e = again
		}
	}
}

func (s *Session) releaseHeldOf(rp *replay, now int64) {
	r, c := s.replays, s.conn
	for i := range rp.held {
		e := &rp.held[i]
		if e.Seq != 0 { // from holdLast, which may be one of QoS 0 too
			r.heldQueued -= e.Msg.Cost()
			s.requeueHeld(e)
			continue
		}
		r.heldQoS0 -= e.Msg.Cost()
		switch {
		case c == nil:
			s.dropOffline(e.Msg.TopicName)
		case c.sendsAtOnce(now):
			s.send(c, now) // what came before, whatever its QoS
			s.sendQoS0(c, e, now)
		case !c.deferQoS0(*e, now):
			s.dropSlow(e.Msg.TopicName)
		}
	}
	rp.held = nil
	if s.paging != nil {
		s.awaitDeletion() // a sweep waits while any entry is reserved
	}
}

// requeueHeld moves a held entry to the end of the queue. If this node fails before the others know
// of the delivery, only the new entry can tell its successor that a repetition is a duplicate.
func (s *Session) requeueHeld(e *core.Entry) {
	s.queue.Requeue(e.Seq, e.Fresh && s.b.cluster != nil && s.isRecordedOnlyHere(e.Msg))
}

// isRecordedOnlyHere reports whether only this node knows that the session has got a message whose
// exchange with the publisher is open. The caller holds s.mu.
func (s *Session) isRecordedOnlyHere(m *core.Message) bool {
	delivered := &s.b.cluster.State().Delivered
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	if !s.b.cfg.PerSubscription {
		return delivered.HasLocally(m.Publisher, m.Origin, to)
	}
	for sub := range s.subs.All() {
		to.Filter = sub.filter
		if delivered.HasLocally(m.Publisher, m.Origin, to) {
			return true
		}
	}
	return false
}

// releaseAllHeld is releaseHeld for all replays.
func (s *Session) releaseAllHeld(now int64) {
	if s.replays != nil && s.phase.lives() {
		s.releaseHeld(len(s.replays.list), now)
	}
}

// dropHeldQoS0 removes the held messages that are not in the queue, and for which drop returns
// true. The caller holds s.mu.
func (s *Session) dropHeldQoS0(drop func(e *core.Entry) bool) {
	r := s.replays
	if r == nil {
		return
	}
	for _, rp := range r.list {
		rp.held = slices.DeleteFunc(rp.held, func(e core.Entry) bool {
			if e.Seq != 0 || !drop(&e) {
				return false
			}
			r.heldQoS0 -= e.Msg.Cost()
			return true
		})
	}
}

// dropHeld drops the held entries of the queue that are denied. The caller holds s.mu.
func (s *Session) dropHeld(isDenied func(e *core.Entry) bool) {
	if s.replays == nil {
		return
	}
	for _, rp := range s.replays.list {
		for i := range rp.held {
			if e := &rp.held[i]; s.queue.IsReserved(e.Seq) && isDenied(e) {
				s.queue.RemoveReserved(e.Seq) // releaseHeldOf then passes over it
				s.reportDenied(e)
			}
		}
	}
}

package engine

import (
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// All retained messages of a SUBSCRIBE come before the messages that are published after its
// SUBACK, so those are held meanwhile; see package replays. Messages of shared groups are not held.

// holdLast holds the entry that was just put into the queue. If there are too many, they pass the
// retained messages. The caller holds s.mu, and s.replays is not nil.
func (s *Session) holdLast(now int64) {
	if s.replays.HoldLast(&s.queue) && s.durable {
		s.releaseAllHeld(now)
	}
}

// holdQoS0 holds a message of QoS 0, or returns false if too many wait. The caller holds s.mu, and
// s.replays is not nil.
func (s *Session) holdQoS0(c *Conn, e core.Entry) bool {
	c.mu.Lock()
	room := c.hasRoomForQoS0(c.unsentBytes() + s.replays.HeldQoS0())
	c.mu.Unlock()
	if room {
		s.replays.HoldQoS0(e)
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
	s.replays.Release(&s.queue, n, s.isRecordedOnlyHere, func(e *core.Entry) {
		switch c := s.conn; {
		case c == nil:
			s.dropOffline(e.Msg.TopicName)
		case c.sendsAtOnce(now):
			s.send(c, now) // what came before, whatever its QoS
			s.sendQoS0(c, e, now)
		case !c.deferQoS0(*e, now):
			s.dropSlow(e.Msg.TopicName)
		}
	})
	if s.paging != nil {
		s.awaitDeletion() // a sweep waits while any entry is reserved
	}
}

// isRecordedOnlyHere reports whether only this node knows that the session has got a message whose
// exchange with the publisher is open. If this node fails, only the entry can then tell its
// successor that a repetition is a duplicate. The caller holds s.mu.
func (s *Session) isRecordedOnlyHere(e *core.Entry) bool {
	if !e.Fresh || s.b.cluster == nil {
		return false
	}
	m := e.Msg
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
	if s.replays != nil && s.phase.Lives() {
		s.releaseHeld(s.replays.Len(), now)
	}
}

package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// session/qos0.go says how QoS 0 messages wait for a slow client, and when they are dropped.

// unsentBytes returns the size of the outbox and of the queue of QoS 0. The caller holds c.mu.
func (c *Conn) unsentBytes() int { return c.out.Len() + c.qos0.Bytes() }

// isOutboxFull reports whether the outbox takes no more QoS 0 messages. The caller holds c.mu.
func (c *Conn) isOutboxFull() bool {
	n := c.out.Len()
	return n >= c.limits.OutboxBytes || c.writing && c.link.IsFilledBy(n)
}

// mustQueueQoS0 reports whether a QoS 0 message has to wait. The caller holds c.mu.
func (c *Conn) mustQueueQoS0() bool { return !c.qos0.IsEmpty() || c.isOutboxFull() }

// queueFrame adds an encoded PUBLISH without a Topic Alias. The caller holds s.mu and c.mu.
func (s *Session) queueFrame(c *Conn, frame []byte, share string, now int64) {
	if a := (core.QoS0Arrival{At: now, After: s.queue.Last()}); !c.qos0.JoinFrame(frame, share, a) {
		c.qos0.DropStale(now, s.limits.QoS0Wait, s.dropSlow)
		c.qos0.PushFrame(frame, share, a)
		c.stalled = true
	}
}

// queueQoS0 adds a message that is encoded when it is sent. The caller holds s.mu and c.mu.
func (s *Session) queueQoS0(c *Conn, e *core.Entry, now int64) {
	c.qos0.DropStale(now, s.limits.QoS0Wait, s.dropSlow)
	c.qos0.Push(e, core.QoS0Arrival{At: now, After: s.queue.Last()})
	c.stalled = true
}

// fillOutbox fills the outbox from the queue of QoS 0 and the session's queue, in the order in
// which the messages came. The caller holds s.mu and c.mu.
func (s *Session) fillOutbox(c *Conn, now int64) {
	c.qos0.DropStale(now, s.limits.QoS0Wait, s.dropSlow)
	for !c.qos0.IsEmpty() {
		s.queue.SendQueuedThrough(&c.out, now, c.qos0.First().After)
		if c.isOutboxFull() {
			return
		}
		if e := c.qos0.Pop(&c.out); e != nil {
			s.encodeQoS0(c, e, now)
		}
	}
	s.queue.SendQueued(&c.out, now)
}

// encodeQoS0 puts a message into the outbox. The caller holds s.mu and c.mu.
func (s *Session) encodeQoS0(c *Conn, e *core.Entry, now int64) {
	reason := metrics.DropTooLarge
	switch {
	case e.Msg.Expired(now): // while it has waited [MQTT-3.3.2-5]
		reason = metrics.DropExpired
	case s.queue.SendQoS0(&c.out, e, now):
		return
	case c.local != nil:
		reason = metrics.DropQueueFull
	}
	s.dropped(e.Msg.TopicName, 0, reason)
}

// endQoS0 empties the queue of a connection that ends. A client that is only a moment behind gets
// the rest before the DISCONNECT. The caller holds s.mu.
func (s *Session) endQoS0(c *Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.qos0.IsEmpty() {
		return
	}
	now := s.b.Nano()
	if c.broken || c.areRightsOutdated() || now-c.qos0.First().At > int64(time.Second) {
		c.qos0.DropAll(s.dropSlow)
	}
	for !c.qos0.IsEmpty() {
		if e := c.qos0.Pop(&c.out); e != nil {
			s.encodeQoS0(c, e, now)
		}
	}
}

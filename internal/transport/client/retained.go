package client

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
)

// A message of QoS 0 may be lost. But if it is retained, the broker then has an outdated value for
// good, and gives that to every new subscription. So the client keeps the last such message of each
// topic until the broker has answered a PINGREQ that was sent after it. The next connection sends
// those that are left.

// maxUnconfirmed limits the cost of these messages. Further ones are sent, but not kept.
const maxUnconfirmed = 64 << 20

// unconfirmed has the retained messages of QoS 0 that the broker may lack. It is guarded by
// Client.mu.
type unconfirmed struct {
	// unsent has those that wait for a connection, and sent those that wait for a PINGRESP. A topic
	// is in at most one of them.
	unsent map[string]*session.Message
	sent   map[string]sentMessage
	cost   int
}

type sentMessage struct {
	message *session.Message
	ping    uint64 // the number of the first PINGREQ after it
}

// forget removes the message of a topic, and reports whether that was not sent.
func (u *unconfirmed) forget(topic string) (unsent bool) {
	m, unsent := u.unsent[topic]
	if !unsent {
		m = u.sent[topic].message
	}
	if m != nil {
		u.cost -= m.Cost()
		delete(u.unsent, topic)
		delete(u.sent, topic)
	}
	return unsent
}

// publishRetained is PublishQoS0 for a retained message. The caller holds c.mu.
func (c *Client) publishRetained(m *session.Message) bool {
	u := &c.unconfirmed
	replaced := u.forget(m.TopicName)
	if u.cost+m.Cost() > memory.Buffer(maxUnconfirmed) {
		return c.link.hasRoom() && c.link.sendQoS0(m, true)
	}
	u.unsent[m.TopicName] = m
	u.cost += m.Cost()
	if c.link.hasRoom() && !c.link.sendUnsent(m) {
		return false
	}
	return !replaced
}

// hasRoom reports whether a message of QoS 0 can be sent. l may be nil. The caller holds c.mu.
func (l *link) hasRoom() bool { return l != nil && l.out.Len() <= 4<<20 }

// sendQoS0 returns false for a message that has expired or is too large. The caller holds c.mu.
func (l *link) sendQoS0(m *session.Message, retain bool) bool {
	e := &session.Entry{Msg: m, Retain: retain && l.retain}
	return l.c.s.SendQoS0(&l.out, e, time.Now().UnixNano())
}

// sendUnsent is sendQoS0 for a message of unconfirmed.unsent. The caller holds c.mu.
func (l *link) sendUnsent(m *session.Message) bool {
	u := &l.c.unconfirmed
	if !l.sendQoS0(m, true) {
		u.forget(m.TopicName)
		return false
	}
	delete(u.unsent, m.TopicName)
	u.sent[m.TopicName] = sentMessage{m, l.pings + 1}
	if l.pongs == l.pings { // otherwise the next PINGRESP causes the PINGREQ
		l.appendPing()
	}
	return true
}

// sendAllUnsent sends the messages that have waited. They must follow the messages of the session
// that were there before the connection, because those are older. The caller holds c.mu.
func (l *link) sendAllUnsent() {
	if l.earlier > 0 {
		return
	}
	for _, m := range l.c.unconfirmed.unsent {
		if !l.hasRoom() {
			return // the next PINGRESP continues
		}
		l.sendUnsent(m)
	}
}

// pingAnswered handles a PINGRESP.
func (l *link) pingAnswered() {
	c := l.c
	c.mu.Lock()
	defer c.unlock()
	if c.link != l {
		return
	}
	l.pongs = min(l.pongs+1, l.pings)
	for topic, s := range c.unconfirmed.sent {
		if s.ping <= l.pongs {
			c.unconfirmed.forget(topic)
		}
	}
	l.sendAllUnsent()
	if len(c.unconfirmed.sent) > 0 && l.pongs == l.pings {
		l.appendPing()
	}
}

// connectionEnded makes the messages without a confirmation wait for the next connection.
func (u *unconfirmed) connectionEnded() {
	for topic, s := range u.sent {
		u.unsent[topic] = s.message
	}
	clear(u.sent)
}

// flushInterval is how often Flush looks. It runs only at the beginning of a connection.
const flushInterval = 5 * time.Millisecond

// Flush waits until the messages that have been published so far are answered or, with QoS 0, on
// their way. It reports whether there were any. It returns false if the connection or ctx ends.
func (c *Client) Flush(ctx context.Context) (waited bool) {
	c.mu.Lock()
	l := c.link
	last := c.s.Last()
	waited = len(c.then)+len(c.unconfirmed.unsent)+len(c.unconfirmed.sent) > 0
	c.mu.Unlock()
	for c.isBehind(l, last) {
		if !syncx.Sleep(ctx, flushInterval) {
			return false
		}
	}
	return waited
}

// isBehind reports whether l is the connection, and a retained message of QoS 0 or a message up to
// the number last waits.
func (c *Client) isBehind(l *link, last uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l == nil || c.link != l {
		return false
	}
	for number := range c.then {
		if number <= last {
			return true
		}
	}
	return len(c.unconfirmed.unsent) > 0
}

package history

import "time"

// The table of full queues in docs/capacity.md lets a client's session lose a message at the limit
// of its own queue, and at its tenant's limit if its queue is the longest. Clients cannot see a
// queue, so the checker takes the most that it can have had.

const (
	// ackDelay is how long after a delivery its message may still be in the queue. In a fault, an
	// acknowledgement is on its way until the client gives up the connection.
	ackDelay = 15 * time.Second
	// messageOverhead is more than a queue counts for a message beside its topic and payload.
	messageOverhead = 256
)

// acceptsDrop reports whether a limit explains that a session has not got a message, and counts it.
func (c *checker) acceptsDrop(s *session, m *message) bool {
	own := c.limits[s.client].Messages
	prefix := prefixOf(s.client)
	shared := c.limits[prefix].Bytes
	if own == 0 && shared == 0 {
		return false
	}
	// At its own limit, a queue drops a message when that arrives. At a shared limit, it may do so
	// until the message would have been sent.
	if messages, _ := c.mostQueued(s, m, m.accepted()); own > 0 && messages > own {
		c.accept(gapQueueFull)
		return true
	}
	if shared == 0 {
		return false
	}
	until := s.overtaken(m)
	_, bytes := c.mostQueued(s, m, until)
	total, queues := 0, 0
	for _, other := range c.sessions {
		if prefixOf(other.client) != prefix {
			continue
		}
		if _, ofOther := c.mostQueued(other, m, until); ofOther > 0 {
			total += ofOther
			queues++
		}
	}
	// The longest of the queues that fill a limit has at least an equal part of it.
	if total < shared || bytes*queues < shared {
		return false
	}
	c.accept(gapTenantQueuesFull)
	return true
}

// mostQueued returns the most that the queue of a session can have had between the sending of a
// message and a later event.
func (c *checker) mostQueued(s *session, since *message, until int) (messages, bytes int) {
	lastDelivery := make(map[*message]int, len(s.deliveries))
	for _, d := range s.deliveries {
		lastDelivery[d.m] = max(d.event, d.released) // QoS 2 stays in the queue until its PUBCOMP
	}
	began := c.h[since.firstSent()].At
	for _, m := range c.order {
		if m.qos == 0 || m.firstSent() > until || len(s.matching(m.topic)) == 0 {
			continue
		}
		left, delivered := lastDelivery[m]
		if !delivered {
			left = s.overtaken(m)
		}
		if left != never && c.h[left].At+ackDelay < began {
			continue
		}
		copies := m.exchanges() * s.copies(m.topic)
		messages += copies
		bytes += copies * (len(m.topic) + c.h[m.firstSent()].Bytes + messageOverhead)
	}
	return messages, bytes
}

// overtaken returns when the session first got a queued message that was sent after m was
// acknowledged, or never. From then on, m is no longer waiting in its queue.
func (s *session) overtaken(m *message) int {
	ack := m.accepted()
	for _, d := range s.deliveries {
		if ack != none && d.qos > 0 && d.m.firstSent() > ack && d.m.will == nil {
			return d.event
		}
	}
	return never
}

package modeltest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// A protected queue refuses publishers while it is full, and drops nothing. Clients cannot see how
// long a queue is, so the model works with the least and the most messages that it may have.

// reportValid is how long the other nodes believe a failed node that a queue is full.
const reportValid = 6 * time.Second

// MayRefuse reports whether protected queues can become full.
func (o Options) MayRefuse() bool { return o.QueuedMessages > 0 && o.Protected != nil }

// isProtectedGroup reports whether a filter of a tenant is that of a group which refuses.
func (m *Model) isProtectedGroup(tenant, filter string) bool {
	levels := strings.Split(filter, "/")
	if levels[0] != "$share" {
		return false
	}
	return slices.Contains(m.options.Protected, "group:"+strings.TrimPrefix(tenant+":"+levels[1], ":"))
}

// protection reports whether the queue of a session may be protected, and whether it certainly is. It
// is not certain for a member that may read only some of the messages of its group, or none.
func (m *Model) protection(s *session) (may, certain bool) {
	if slices.Contains(m.options.Protected, "client:"+s.id) {
		return true, true
	}
	for filter, sub := range s.subscriptions {
		if sub.QoS > 0 && m.isProtectedGroup(s.tenant, filter) && !m.refuses(s.id, sub) {
			first, _, _ := strings.Cut(sub.filter(), "/")
			return true, !strings.HasPrefix(m.rights[s.id].Denied, first)
		}
	}
	return false, false
}

// noteEmptyQueues records that clients with space have had all their messages. The optional ones
// that have not come are then in no queue.
func (m *Model) noteEmptyQueues() {
	settled := m.now.Add(-instant)
	for _, s := range m.sessions {
		isIdle := s.conn != nil && len(s.conn.open) == 0 && m.dueFor(s) == nil
		for _, g := range m.shared { // the optional ones may wait behind a message of a group
			isIdle = isIdle && (g.offers[s] == nil || g.holder != nil || g.optional)
		}
		if isIdle && s.conn.since.Before(settled) && !m.IsRecovering() {
			s.emptyAt = settled
			s.completedAgain = 0
		}
	}
}

// mostQueued returns how many messages the queue of a session may have, or have had an instant ago.
func (m *Model) mostQueued(s *session) (n int) {
	n = s.completedAgain
	isRecent := func(at time.Time) bool { return m.now.Sub(at) < instant }
	isHeld := false // behind a retained message, where it counts even after it has expired
	for _, d := range s.deliveries {
		switch {
		case d.state == done && !isRecent(d.changed):
		case d.state == queued && d.optional && d.changed.Before(s.emptyAt):
		case d.state == queued && !d.inDoubt && !isHeld && m.hasExpired(d.msg):
		default:
			n++
			isHeld = isHeld || d.state == queued && d.retainedFor != ""
		}
	}
	for _, g := range m.shared {
		if g.offers[s] != nil && (g.holder == nil || g.gap != "") {
			n++
		}
	}
	for _, msg := range s.withheld {
		if isRecent(msg.at.latest) {
			n++
		}
	}
	return n
}

// leastQueued returns how many messages the queue of a session has had for an instant at least.
func (m *Model) leastQueued(s *session) (n int) {
	isCertain := func(msg *message) bool { return msg.at.latest.Before(m.now) && !m.mayBeExpired(msg) }
	for _, d := range s.deliveries {
		waits := d.state == sent || d.state == queued && d.retainedFor == ""
		if waits && d.qos > 0 && !d.optional && d.gap == "" && isCertain(d.msg) {
			n++
		}
	}
	for _, g := range m.shared {
		if len(g.offers) == 1 && g.offers[s] != nil && g.holder == nil && !g.optional && isCertain(g.msg) {
			n++
		}
	}
	return n
}

// mayBeFull reports whether a queue may refuse. It does so until a tenth of it is free.
func (m *Model) mayBeFull(s *session) bool {
	limit := m.options.QueuedMessages
	may, _ := m.protection(s)
	return may && m.options.MayRefuse() && m.mostQueued(s) >= limit-limit/10
}

func (m *Model) isFull(s *session) bool {
	_, certain := m.protection(s)
	return certain && !m.mayHaveExpired(s) && m.leastQueued(s) >= m.options.QueuedMessages
}

// fullQueueFor returns the name of a queue or a group that may refuse a message, or "".
func (m *Model) fullQueueFor(msg *message) string {
	full := make(map[string]bool) // by the filter of a group
	hasRoom := make(map[string]bool)
	for _, s := range m.allSessions() {
		for filter, sub := range s.subscriptions {
			isFull := sub.QoS > 0 && m.mayBeFull(s)
			switch {
			case !m.mayGet(s, msg) || !sub.matches(msg.TopicName):
			case !sub.isShared():
				if isFull && s.wants(sub, msg) {
					return s.id
				}
			case isFull:
				full[filter] = true
			case !m.options.Sticky && !m.mayHaveExpired(s) && (sub.QoS > 0 || s.conn != nil):
				hasRoom[filter] = true
			}
		}
	}
	for filter := range full {
		if !hasRoom[filter] {
			return filter
		}
	}
	return ""
}

// certainlyFullFor is fullQueueFor for a queue or a group that must refuse.
func (m *Model) certainlyFullFor(msg *message) string {
	full := make(map[string]bool)
	hasRoom := make(map[string]bool)
	for _, s := range m.allSessions() {
		for filter, sub := range s.subscriptions {
			isFull := sub.QoS > 0 && m.isFull(s)
			switch {
			case s.tenant != msg.tenant || !sub.matches(msg.TopicName):
			case !m.mayGet(s, msg):
				hasRoom[filter] = hasRoom[filter] || m.options.Sticky // it may be the active member
			case !sub.isShared():
				if isFull && s.wants(sub, msg) {
					return s.id
				}
			case isFull:
				full[filter] = true
			default:
				hasRoom[filter] = true
			}
		}
	}
	for filter := range full {
		if !hasRoom[filter] {
			return filter
		}
	}
	return ""
}

// CheckAnswer judges whether a new message of QoS 1 or 2 was refused for a full queue. The publisher
// is "" for the program. A message that was accepted is then recorded as any other.
func (m *Model) CheckAnswer(publisher, tenant string, p *packets.Publish, refused bool) error {
	msg := &message{Publish: *p, publisher: publisher, tenant: tenant}
	if !refused {
		s := m.sessions[publisher]
		hasReserve := s != nil && m.mayBeFull(s)
		if full := m.certainlyFullFor(msg); full != "" && !hasReserve && !m.IsRecovering() {
			return fmt.Errorf("missing refusal: %s is full", full)
		}
		return nil
	}
	switch {
	case m.fullQueueFor(msg) != "" || m.now.Before(m.endedUntil):
	case m.now.Before(m.reportedUntil):
		m.Gaps["refusal-after-failure"]++
	default:
		return errors.New("needless refusal: no full queue would take the message")
	}
	return nil
}

// queueEnds records the end of a session, which the broker notices a moment later.
func (m *Model) queueEnds(s *session) {
	if may, _ := m.protection(s); may {
		m.endedUntil = m.soon().latest
	}
}

// queuesFail records a fault. Until a client returns, its queue may have acknowledged messages again.
func (m *Model) queuesFail() {
	for _, s := range m.sessions {
		s.emptyAt = time.Time{}
		for _, d := range s.deliveries {
			if d.state == done && d.qos == 2 && m.now.Sub(d.changed) < writeDelay {
				s.completedAgain++
			}
		}
		for _, at := range s.releasedAgain {
			if m.now.Sub(at) < writeDelay {
				s.completedAgain++
			}
		}
		if m.options.Cluster && m.mayBeFull(s) {
			m.reportedUntil = later(m.stableAt, m.now.Add(reportValid))
		}
	}
}

// Inspected judges the number of messages that an operator sees in the queue of an offline client.
// It must have all that are certain, as far as the limit of the queue allows.
func (m *Model) Inspected(client string, listed int) error {
	s := m.sessions[client]
	if s == nil || !m.IsCertain(client) {
		return nil
	}
	least := m.leastQueued(s)
	if limit := m.options.QueuedMessages; limit > 0 {
		least = min(least, limit)
	}
	if listed < least {
		return fmt.Errorf("the queue of %s shows %d messages, but has at least %d", client, listed, least)
	}
	return nil
}

package modeltest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal/packets"
)

// groupMessage is a message for a shared subscription. Clients cannot know in which member's queue
// it waits. So the model keeps all sessions that may have it.
type groupMessage struct {
	msg    *message
	filter string
	offers map[*session][]*subscription // the subscriptions that each has had meanwhile
	holder *delivery                    // nil while it may go to any of them
	active member                       // of a sticky group, when the message was published

	optional bool   // no member need get it
	tooLarge bool   // for a member that was connected
	gap      string // names the gap by which it may come although it has a holder
	// inDoubt has the members that were connected at a crash, and may have got it for all that the
	// broker knows.
	inDoubt []*session
}

func (m *Model) routeToGroups(msg *message) {
	var filters []string
	for _, s := range m.sessions {
		for filter, sub := range s.subscriptions {
			if sub.isShared() && sub.matches(msg.TopicName) && m.mayGet(s, msg) && !slices.Contains(filters, filter) {
				filters = append(filters, filter)
			}
		}
	}
	for _, filter := range filters {
		m.addGroupMessage(msg, filter)
	}
}

func (m *Model) addGroupMessage(msg *message, filter string) *groupMessage {
	g := &groupMessage{msg: msg, filter: filter, offers: make(map[*session][]*subscription)}
	mayDrop := m.options.QueuedMessages > 0 && !m.isProtectedGroup(msg.tenant, filter)
	g.optional = mayDrop || !m.hasMember(g) // a drop does not say for which group it is
	g.active = m.active[filter]
	for _, s := range m.sessions {
		m.offer(g, s)
	}
	m.shared = append(m.shared, g)
	return g
}

func (m *Model) mayGet(s *session, msg *message) bool {
	return s.tenant == msg.tenant && m.mayRead(s.id, msg.TopicName)
}

// hasMember reports whether the group certainly has a member that may get the message.
func (m *Model) hasMember(g *groupMessage) bool {
	return slices.ContainsFunc(m.allSessions(), func(s *session) bool {
		return s.subscriptions[g.filter] != nil && m.mayGet(s, g.msg) && !m.mayHaveExpired(s)
	})
}

// offer records that the broker may give a message to a session, if that is a member.
func (m *Model) offer(g *groupMessage, s *session) {
	if sub := s.subscriptions[g.filter]; sub != nil && m.mayGet(s, g.msg) && !slices.Contains(g.offers[s], sub) {
		g.offers[s] = append(g.offers[s], sub)
		g.optional = g.optional || min(sub.QoS, g.msg.QoS) == 0
	}
	if g.offers[s] != nil && s.conn != nil && !s.conn.takes(g.msg) {
		g.optional = true // [MQTT-3.1.2-25]
		g.tooLarge = true
	}
}

func (m *Model) offerToMember(s *session) {
	for _, g := range m.shared {
		m.offer(g, s)
	}
}

// memberLeaves lets other members get the QoS 1 messages that a client has not acknowledged when
// its connection ends (section 4.8.2). Those of QoS 2 stay [MQTT-4.8.2-4].
func (m *Model) memberLeaves(s *session) {
	for _, d := range s.deliveries {
		if d.group != nil && d.qos == 1 && d.state == sent {
			d.optional = true
			if d.group.holder == d {
				d.group.holder = nil
			}
		}
	}
}

// memberEnds records that a session has ended, or may have.
func (m *Model) memberEnds(s *session) {
	for _, g := range m.shared {
		switch {
		case g.offers[s] == nil || g.optional:
		case !m.hasMember(g):
			g.optional = true
		case g.holder == nil && slices.Contains(g.inDoubt, s):
			g.optional = true
			if m.options.Cluster {
				m.Gaps["member-node-fails"]++
			} else {
				m.Gaps["member-after-kill"]++
			}
		}
	}
}

func (m *Model) groupsFail(f Fault) {
	if !f.Crash {
		return
	}
	for _, g := range m.shared {
		for s := range g.offers {
			if g.msg.QoS == 2 && slices.Contains(f.Clients, s.id) {
				g.inDoubt = append(g.inDoubt, s)
			}
		}
		d := g.holder
		switch {
		case d == nil || d.state != done:
			if g.hasOfferBelowQoS2() {
				g.gap = "group-backlog-copy"
			}
		case (d.qos < 2 || d.refused) && m.now.Sub(d.changed) < writeDelay:
			g.gap = "copy-after-kill"
		}
	}
}

func (g *groupMessage) hasOfferBelowQoS2() bool {
	for _, subs := range g.offers {
		if slices.ContainsFunc(subs, func(sub *subscription) bool { return sub.QoS < 2 }) {
			return true
		}
	}
	return g.msg.QoS < 2
}

// identifyShared is identify for a message that the session may get through a group.
func (m *Model) identifyShared(s *session, p *packets.Publish) (*delivery, error) {
	for _, g := range m.shared {
		if !bytes.Equal(g.msg.Payload, p.Payload) {
			continue
		}
		for _, sub := range g.offers[s] {
			d := sub.deliveryOf(g.msg)
			if !d.equals(s.conn, p) {
				continue
			}
			if g.holder != nil && p.Dup && p.QoS == 1 && m.mayBeRefusedWithAnother(g) {
				g.gap = "group-refused-copy"
			}
			if g.holder != nil && g.gap == "" {
				return nil, errors.New("second copy for a group: guarantee 7")
			}
			if err := m.checkSticky(g, s); err != nil {
				return nil, err
			}
			if g.holder != nil {
				d.gap = g.gap
			} else {
				g.holder = d
			}
			d.group = g
			d.inDoubt = true // it may come from another member
			s.deliveries = append(s.deliveries, d)
			return d, m.checkFirst(s, d, p)
		}
	}
	return nil, errors.New("unexpected message: the session has no such message, or has had it")
}

// mayBeRefusedWithAnother reports whether a message may have passed to another node together with
// one that was too large for the members there. Both then stay with their first member.
func (m *Model) mayBeRefusedWithAnother(g *groupMessage) bool {
	return m.options.Cluster && slices.ContainsFunc(m.shared, func(other *groupMessage) bool {
		return other != g && other.filter == g.filter && other.tooLarge
	})
}

// dueForGroups returns the first message that no member has got, although all could.
func (m *Model) dueForGroups() error {
	for _, g := range m.shared {
		waits := g.holder != nil || g.optional || m.mayBeExpired(g.msg)
		for s := range g.offers {
			waits = waits || m.sessions[s.id] == s && (s.conn == nil || !s.conn.hasRoom())
		}
		if !waits {
			return fmt.Errorf("missing message of a group: %s lacks %s", g.filter, contentOf(&g.msg.Publish))
		}
	}
	return nil
}

package history

import "slices"

// checkShared checks SharedTwice and SharedLost.
func (c *checker) checkShared() {
	groups := make(map[string][]*session)
	var names []string
	for _, s := range c.sessions {
		seen := make(map[string]bool)
		for _, sub := range s.subs {
			if sub.group != "" && !seen[sub.group] {
				seen[sub.group] = true
				if groups[sub.group] == nil {
					names = append(names, sub.group)
				}
				groups[sub.group] = append(groups[sub.group], s)
			}
		}
	}
	for _, g := range names {
		// The first deliveries that came only through the group, one for each session.
		got := make(map[*message][]*delivery)
		for _, s := range groups[g] {
			for _, list := range s.live() {
				if s.onlyBy(g, list[0].m.topic) {
					got[list[0].m] = append(got[list[0].m], list[0])
				}
			}
		}
		for _, m := range c.order {
			if m.topic == "" || m.empty || m.will != nil {
				continue
			}
			c.checkSharedTwice(g, m, got[m])
			if len(got[m]) == 0 {
				c.checkSharedLost(g, groups[g], m)
			}
		}
	}
}

// onlyBy reports whether a session can get messages for a topic only through the group.
func (s *session) onlyBy(group, topic string) bool {
	for _, sub := range s.matching(topic) {
		if sub.group != group {
			return false
		}
	}
	return true
}

func (c *checker) checkSharedTwice(group string, m *message, list []*delivery) {
	if len(list) <= m.exchanges() {
		return
	}
	from, to := m.firstSent(), 0
	for _, d := range list {
		to = max(to, d.event)
	}
	// A member that was sent a message with QoS 2 keeps it, whatever happens [MQTT-4.8.2-5], and
	// one that was published with QoS 0 is sent only once. Other ones may go to another member.
	kept := 0
	for _, d := range list {
		if d.qos == 2 || m.qos == 0 {
			kept++
		}
	}
	left := slices.ContainsFunc(list, func(d *delivery) bool {
		return d.qos < 2 && c.leaves(d.conn.session, group, from, to)
	})
	// In a fault, both the successor of a member and the sender may redeliver what that member
	// never got.
	if kept <= m.exchanges() && (left || !c.calm(from, to) && c.memberLost(group, from, to)) {
		if m.qos == 2 {
			c.accept(gapMemberWithoutQoS2)
		}
		return
	}
	c.found(SharedTwice, list[0].conn.client, m, append(eventsOf(list), from),
		"message %q came to %d members of %q", m.name, len(list), group)
}

func (c *checker) checkSharedLost(group string, members []*session, m *message) {
	ack := m.accepted()
	if m.qos == 0 || ack == none || m.expires {
		return
	}
	var persistent *session
	var by *subscription
	for _, s := range members {
		if !s.onlyBy(group, m.topic) || !s.keepsUntilEnd(group, m) || c.lostNode(s, m) {
			return // the session may have got the message in another way, or taken it with it
		}
		for _, sub := range s.matching(m.topic) {
			if sub.acked != none && sub.acked < m.firstSent() && sub.granted > 0 &&
				sub.ended == never && s.due > ack && s.uncertain > s.drained {
				persistent, by = s, sub
			}
		}
	}
	if persistent == nil {
		return
	}
	c.Summary.MustArrive++
	c.found(SharedLost, persistent.client, m,
		[]int{by.acked, m.firstSent(), ack, persistent.drained},
		"message %q of QoS %d to %q was acknowledged and came to no member of %q", m.name, m.qos,
		m.topic, group)
}

// keepsUntilEnd reports whether a session certainly took no message with it. Either it was drained
// after the acknowledgement of the message and still exists, or it ends with its connection and
// cannot have been sent the message with QoS 2.
func (s *session) keepsUntilEnd(group string, m *message) bool {
	for _, sub := range s.subs {
		if sub.group == group && (sub.ended != never || sub.QoS == 0 ||
			(sub.acked != none && sub.granted == 0)) {
			return false
		}
	}
	if s.due > m.accepted() && s.uncertain > s.drained {
		return true
	}
	if s.uncertain < m.firstSent() && s.conns[len(s.conns)-1].expiry == 0 {
		// The session had ended before. Until the broker knows that, it may still send the message,
		// and must not give it to another member if it has sent it with QoS 2 [MQTT-4.8.2-5].
		return m.qos == 1 || !s.hasQoS2(group) || s.isEndKnown(m.firstSent())
	}
	for _, k := range s.conns {
		if k.expiry != 0 {
			return false
		}
	}
	return m.qos == 1 || !s.hasQoS2(group)
}

func (s *session) hasQoS2(group string) bool {
	return slices.ContainsFunc(s.subs, func(sub *subscription) bool {
		return sub.group == group && sub.QoS == 2
	})
}

// isEndKnown reports whether the broker certainly knew before an event that the last connection of
// a session had ended: it had closed the connection, or accepted a later one of the client.
func (s *session) isEndKnown(event int) bool {
	last := s.conns[len(s.conns)-1]
	return (last.by == ByPeer && last.closed < event) ||
		slices.ContainsFunc(s.owner.conns, func(k *conn) bool {
			return k.connect > last.connect && k.session != nil && k.connack < event
		})
}

// lostNode reports whether a message may have been lost with the node of a member, if that is
// excused.
func (c *checker) lostNode(s *session, m *message) bool {
	if !c.excuseLostNodes {
		return false
	}
	for _, i := range c.kills {
		for _, k := range s.conns {
			if i > m.firstSent() && c.h[i].Node == k.node && k.connect < i && (k.closed == none ||
				k.closed > m.firstSent()) {
				return true
			}
		}
	}
	return false
}

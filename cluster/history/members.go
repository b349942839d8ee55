package history

import (
	"slices"
	"time"
)

// A shared group gives the messages of a member that has left to other members. They may then come
// twice, with DUP, or after later ones. A fault alone is no reason for any of that.

const (
	// noticed is how long a broker or a client may need to notice that the other one has closed the
	// connection, if there is no fault.
	noticed = 100 * time.Millisecond
	// spread is how long all nodes may need to learn that a member of a group has gone, if there is
	// no fault. Its node does not read from it while a SUBSCRIBE waits, and tells the others
	// through the replicated log. Until then, they send messages for the group there, which are
	// passed on. The loss of a node becomes known through the same log.
	spread = time.Second
	// hang is how long a member may keep a message without an acknowledgement before its group
	// passes over it.
	hang = 2*time.Second - noticed
)

// passedOn reports whether a message may have waited for another member of a group, before the
// session got it at an event.
func (m *model) passedOn(s *session, msg *message, event int) bool {
	return slices.ContainsFunc(s.matching(msg.topic), func(sub *subscription) bool {
		return sub.isShared() && m.groupPassesOn(s, sub.group, msg.sentAt(), event)
	})
}

// groupPassesOn reports whether a group may have given a session, between two events, what had
// waited for another member: that one has left, or hangs, or was offline with no other one
// connected.
func (m *model) groupPassesOn(s *session, group string, from, to int) bool {
	if m.memberLost(group, from, to) {
		return true
	}
	members := slices.DeleteFunc(slices.Clone(m.sessions), func(o *session) bool {
		return !o.memberOf(group)
	})
	if len(members) < 2 {
		return false
	}
	isPresent := func(o *session) bool { return m.isPresent(o, group, from) }
	wasAway := func(o *session) bool { return o != s && o.conns[0].connect < from }
	if !slices.ContainsFunc(members, isPresent) && slices.ContainsFunc(members, wasAway) {
		return true
	}
	return slices.ContainsFunc(members, func(o *session) bool { return m.hangs(o, from, to) })
}

// isPresent reports whether all nodes certainly knew at an event that a member was connected.
func (m *model) isPresent(s *session, group string, event int) bool {
	subscribed := slices.ContainsFunc(s.subs, func(sub *subscription) bool {
		return sub.group == group && sub.acked != none && sub.acked < event && sub.ended > event
	})
	return subscribed && slices.ContainsFunc(s.conns, func(k *conn) bool {
		// The SUBACK of a first connection shows that all nodes know of it.
		return k.isOpen(event) && (k == s.conns[0] || m.isKnown(k.connack, event))
	})
}

func (k *conn) isOpen(event int) bool {
	return k.connack != none && k.connack < event && (k.closed == none || k.closed > event)
}

// hangs reports whether any node may have believed between two events that a member hung.
func (m *model) hangs(s *session, from, to int) bool {
	return slices.ContainsFunc(s.deliveries, func(d *delivery) bool {
		began := m.h[d.event].At + hang
		if d.qos == 0 || began > m.h[to].At {
			return false
		}
		end := m.endOf(d)
		return end == none || m.h[end].At >= began && !m.isKnown(end, from)
	})
}

// endOf returns when a client has ended the exchange of a delivery or its connection, or none.
func (m *model) endOf(d *delivery) int {
	last := Acknowledge
	if d.qos == 2 {
		last = Complete
	}
	first := &m.h[d.event]
	for i := d.event + 1; i < len(m.h); i++ {
		e := &m.h[i]
		ends := e.Kind == Closed || e.Kind == last && e.PacketID == first.PacketID
		if ends && e.Conn == first.Conn {
			return i
		}
	}
	return none
}

// memberLost reports whether any node may have learned between two events that a member of a group
// had lost its connection or left the group.
func (m *model) memberLost(group string, from, to int) bool {
	return slices.ContainsFunc(m.sessions, func(s *session) bool {
		return s.memberOf(group) && m.leaves(s, group, from, to)
	})
}

// leaves is memberLost for one member.
func (m *model) leaves(s *session, group string, from, to int) bool {
	for _, k := range s.owner.conns { // a CONNECT may have ended the session without an answer
		if m.takesOver(k, from, to) || (k.session == s && m.ends(k, from, to)) {
			return true
		}
	}
	return slices.ContainsFunc(s.subs, func(sub *subscription) bool {
		seen := sub.unacked
		if seen == never {
			seen = sub.ended
		}
		return sub.group == group && sub.ended <= to && !m.isKnown(seen, from)
	})
}

// takesOver reports whether a CONNECT may have ended an earlier connection between two events.
func (m *model) takesOver(k *conn, from, to int) bool {
	answered := k.connack
	if answered == none {
		answered = k.closed
	}
	return k != m.clients[k.client].conns[0] && k.connect <= to && !m.isKnown(answered, from)
}

// ends reports whether any node may have learned of the end of a connection between two events.
func (m *model) ends(k *conn, from, to int) bool {
	if k.closed != none && k.closed <= to {
		return !m.isKnown(k.closed, from)
	}
	if k.disconnect != none && k.disconnect <= to {
		return true
	}
	if k.closed == none {
		return false
	}
	if k.by == ByPeer && m.h[k.closed].At <= m.h[to].At+noticed {
		return true
	}
	// The other nodes may have evicted the client's node, which has answered nothing since.
	return k.connect <= to && k.served < to && !m.calm(to, to)
}

// isKnown reports whether all nodes certainly knew at an event what had happened at another.
func (m *model) isKnown(seen, event int) bool {
	return seen != none && seen < event && m.afterCalm(seen, spread) < m.h[event].At
}

func (sub *subscription) isShared() bool { return sub.group != "" }

func (s *session) memberOf(group string) bool {
	return slices.ContainsFunc(s.subs, func(sub *subscription) bool { return sub.group == group })
}

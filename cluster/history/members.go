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
)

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

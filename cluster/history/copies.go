package history

import "slices"

// endlessCopies is the number of copies from which on faults no longer explain them. Each fault
// can end a connection before its acknowledgement, and so causes one copy.
const endlessCopies = 8

// checkEndlessCopies checks EndlessCopies.
func (c *checker) checkEndlessCopies() {
	for _, m := range c.order {
		if m.qos != 1 || len(m.sends) < endlessCopies {
			continue
		}
		var witness *session
		var shown []*delivery
		refused := m.retain
		for _, s := range c.sessions {
			copies := s.freshCopies(m)
			if len(copies) >= endlessCopies*s.copies(m.topic) {
				witness, shown = s, copies
			} else if s.mayHaveRefused(m) {
				refused = true
			}
		}
		switch {
		case witness == nil:
		case refused:
			c.accept(gapRefusedBySome)
		default:
			c.found(EndlessCopies, witness.client, m, eventsOf(shown),
				"QoS 1 message %q came %d times, because its publisher got no acknowledgement",
				m.name, len(shown))
		}
	}
}

// freshCopies returns the deliveries of a message without DUP and RETAIN.
func (s *session) freshCopies(m *message) (list []*delivery) {
	for _, d := range s.deliveries {
		if d.m == m && !d.dup && !d.retain {
			list = append(list, d)
		}
	}
	return list
}

// mayHaveRefused reports whether the session would have had to store a message while that was being
// published. That is so for persistent sessions and for members of groups.
func (s *session) mayHaveRefused(m *message) bool {
	persistent := slices.ContainsFunc(s.conns, func(k *conn) bool { return k.expiry > 0 })
	first, last := m.firstSent(), m.sends[len(m.sends)-1].event
	return slices.ContainsFunc(s.matching(m.topic), func(sub *subscription) bool {
		return (persistent || sub.group != "") && sub.QoS > 0 && sub.sent < last &&
			sub.unacked > first
	})
}

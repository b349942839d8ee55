package history

import "slices"

// doubt determines from which event on a session may have ended.
func (m *model) doubt(s *session) {
	from := func(i int) { s.uncertain = min(s.uncertain, i) }
	if s.owner.tangled || s.fromNothing {
		from(0)
		return
	}
	first := s.conns[0]
	// The expiry of the last connection, and the smallest one that was requested since then.
	end, expiry := first.aliveUntil, first.expiry
	for _, c := range s.owner.conns {
		switch {
		case c.connect < first.connect && c.clean && c.connack == none:
			from(first.connack) // an earlier Clean Start without an answer may still arrive
			continue
		case c.connect < first.connect:
			continue
		case c != first:
			if c.clean || (c.expiry == 0 && c.session != s) {
				from(c.connect)
			}
			if !c.present && expired(end, m.h[c.connect].At, min(expiry, c.expiry)) {
				from(c.connect)
			}
		}
		if c.session != s {
			expiry = min(expiry, c.expiry) // the CONNECT may have been accepted
			continue
		}
		end, expiry = c.aliveUntil, c.expiry
		if c.expiry == 0 && c.closed != none {
			from(c.closed)
		}
		if c.expiry == 0 && c.disconnect != none {
			from(c.disconnect)
		}
	}
	if m.excuseLostNodes {
		m.excuse(s)
	}
}

// excuse assumes that a session may have ended when a node was killed that had it or may have had
// it.
func (m *model) excuse(s *session) {
	for _, k := range m.kills {
		all := s.owner.conns
		for _, c := range slices.Backward(all) {
			if c.connect > k {
				continue
			}
			if c.node == m.h[k].Node && c.connect >= s.conns[0].connect {
				s.uncertain = min(s.uncertain, k)
			}
			if c.connack != none && c.connack < k && c.session != nil {
				break // earlier nodes of the session do not matter
			}
		}
	}
}

package history

// checkLoss checks MessageLost.
func (c *checker) checkLoss() {
	for _, s := range c.sessions {
		got := make(map[*message]bool, len(s.deliveries))
		for _, d := range s.deliveries {
			got[d.m] = true
		}
		if s.drained == none || s.drained >= s.uncertain {
			c.checkGaps(s, got)
			continue
		}
		for _, m := range c.order {
			ack := m.accepted()
			if m.qos == 0 || m.empty || m.topic == "" || ack == none || ack > s.due ||
				m.expires {
				continue
			}
			sub := s.holds(m, m.firstSent(), s.drained)
			if sub == nil {
				continue
			}
			c.Summary.MustArrive++
			if !got[m] && !c.acceptsDrop(s, m) {
				c.found(MessageLost, s.client, m, []int{sub.acked, m.firstSent(), ack, s.drained},
					"message %q of QoS %d to %q was acknowledged and never came, though the session had subscribed to %q before", m.name, m.qos, m.topic, sub.TopicFilter)
			}
		}
	}
}

// checkGaps checks MessageLost for a session that was not drained. It must have got a message if it
// has got one of the same stream that was sent after the acknowledgement.
func (c *checker) checkGaps(s *session, got map[*message]bool) {
	latest := make(map[stream]*delivery)
	streamOf := func(m *message) stream { return stream{m.client, m.topic, m.qos, 0} }
	for _, d := range s.deliveries {
		if d.qos > 0 && !d.retain && d.m.will == nil && d.event < s.uncertain {
			latest[streamOf(d.m)] = d
		}
	}
	if len(latest) == 0 {
		return
	}
	for _, m := range c.order {
		d := latest[streamOf(m)]
		ack := m.accepted()
		if d == nil || m.empty || m.expires || ack == none || ack > d.m.firstSent() {
			continue
		}
		sub := s.holds(m, m.firstSent(), d.event)
		if sub == nil {
			continue
		}
		c.Summary.MustArrive++
		if !got[m] && !c.acceptsDrop(s, m) {
			c.found(MessageLost, s.client, m, []int{sub.acked, m.firstSent(), ack, d.event},
				"message %q was acknowledged and never came, though the later message %q did",
				m.name, d.m.name)
		}
	}
}

// holds returns a subscription because of which the session must get a message. It was granted
// before the message was sent, with at least QoS 1, and existed until a later event.
func (s *session) holds(m *message, sent, until int) *subscription {
	for _, sub := range s.matching(m.topic) {
		if sub.group != "" || sub.acked == none || sub.acked > sent || sub.granted < 1 ||
			(sub.NoLocal && s.client == m.client) {
			continue
		}
		if sub.ended > until {
			return sub
		}
	}
	return nil
}

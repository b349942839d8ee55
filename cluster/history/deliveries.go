package history

import "slices"

// checkDeliveries checks each received message for Unknown, Corrupted, NotSubscribed and
// PacketIdentifier.
func (c *checker) checkDeliveries() {
	for _, m := range c.order {
		c.Summary.Messages++
		for _, t := range m.sends {
			e := &c.h[t.event]
			if e.Topic != m.topic || e.QoS != m.qos {
				// The history itself is wrong, so nothing can be said about this message.
				m.topic = ""
			}
		}
	}
	for i := range c.h {
		e := &c.h[i]
		if e.Kind == Deliver {
			c.Summary.Deliveries++
			c.checkDelivery(i, e)
		}
	}
	for _, s := range c.sessions {
		c.checkIdentifiers(s)
		for _, d := range s.deliveries {
			c.checkUnsubscribed(s, d)
			c.checkDup(s, d)
		}
	}
}

func (c *checker) checkDelivery(i int, e *Event) {
	conn := c.byConn[e.Conn]
	switch {
	case e.Corrupt != "":
		c.found(Corrupted, e.Client, c.messages[e.Message], []int{i},
			"the payload of a message to %q is not what anybody sent: %s", e.Topic, e.Corrupt)
		return
	case e.Empty:
		c.checkEmpty(i, e)
	default:
		c.checkSent(i, e)
	}
	if conn == nil || conn.session == nil || conn.session.fromNothing ||
		conn.session.owner.tangled {
		return
	}
	for _, sub := range conn.session.matching(e.Topic) {
		if sub.sent < i {
			return
		}
	}
	c.found(NotSubscribed, e.Client, c.messages[e.Message], []int{conn.connack, i},
		"a message to %q, which no subscription of the session matches", e.Topic)
}

func (c *checker) checkSent(i int, e *Event) {
	m := c.messages[e.Message]
	if m != nil && m.topic == "" {
		return
	}
	switch {
	case m == nil:
		c.found(Unknown, e.Client, &message{name: e.Message}, []int{i},
			"message %q to %q was never sent", e.Message, e.Topic)
	case m.topic != e.Topic:
		c.found(Unknown, e.Client, m, []int{m.sentAt(), i},
			"message %q came to %q and was sent to %q", m.name, e.Topic, m.topic)
	case m.sentAt() > i:
		c.found(Unknown, e.Client, m, []int{i, m.sentAt()}, "message %q came before it was sent",
			m.name)
	case e.QoS > m.qos:
		c.found(Unknown, e.Client, m, []int{m.sentAt(), i},
			"message %q came with QoS %d and was sent with QoS %d", m.name, e.QoS, m.qos)
	}
}

// checkEmpty checks that somebody has sent an empty message to the topic.
func (c *checker) checkEmpty(i int, e *Event) {
	for _, m := range c.order {
		if m.empty && m.topic == e.Topic && m.sentAt() < i {
			return
		}
	}
	for _, k := range c.conns {
		if k.will != nil && k.will.Empty && k.will.Topic == e.Topic && k.connect < i {
			return
		}
	}
	c.found(Unknown, e.Client, nil, []int{i}, "an empty message to %q was never sent", e.Topic)
}

// sentAt returns when the message, or the CONNECT with the will, was sent.
func (m *message) sentAt() int {
	if m.will != nil {
		return m.will.connect
	}
	return m.firstSent()
}

// checkUnsubscribed checks that no message is delivered that was sent after the UNSUBACK
// [MQTT-3.10.4-2].
func (c *checker) checkUnsubscribed(s *session, d *delivery) {
	if d.m.will != nil || d.m.firstSent() >= s.uncertain {
		return
	}
	ack := none
	for _, sub := range s.matching(d.m.topic) {
		if sub.sent > d.event {
			continue
		}
		if sub.unacked > d.m.firstSent() && !sub.replacedBefore(s, d.m.firstSent()) {
			return
		}
		if sub.unacked != never {
			ack = max(ack, sub.unacked)
		}
	}
	if ack != none {
		c.found(NotSubscribed, s.client, d.m, []int{ack, d.m.firstSent(), d.event},
			"message %q was sent after the session had unsubscribed from %q", d.m.name, d.m.topic)
	}
}

// replacedBefore reports whether another SUBSCRIBE with the same filter replaced the subscription
// before an event.
func (sub *subscription) replacedBefore(s *session, i int) bool {
	for _, other := range s.subs {
		if other.TopicFilter == sub.TopicFilter && other.sent > sub.sent && other.acked != none &&
			other.acked < i {
			return true
		}
	}
	return false
}

// checkDup checks that no message has DUP which cannot have been sent on an earlier connection.
func (c *checker) checkDup(s *session, d *delivery) {
	if !d.dup || d.qos == 0 {
		return
	}
	if d.conn.present && d.m.sentAt() < d.conn.connack {
		return
	}
	// A QoS 1 message that was on its way to a lost node may have been delivered by that node.
	rerouted := d.qos == 1 && (!c.calm(d.m.sentAt(), d.event) || c.followsFault(d.m.sentAt()))
	subs := s.matching(d.m.topic)
	memberLeft := slices.ContainsFunc(subs, func(sub *subscription) bool {
		return sub.isShared() && c.memberLost(sub.group, d.m.sentAt(), d.event)
	})
	if d.conn.present && rerouted || memberLeft {
		c.accept(gapDupAfterFailure)
		return
	}
	isMember := slices.ContainsFunc(subs, (*subscription).isShared)
	if (d.conn.present || isMember) && (c.repeatedAfterFault(d) || c.mayLookRepeated(d)) {
		c.accept(gapDupAfterResend)
		return
	}
	c.found(DupFlag, s.client, d.m, []int{d.conn.connack, d.event},
		"message %q has DUP set, and cannot have been sent on an earlier connection", d.m.name)
}

// followsFault reports whether an event came so soon after the end of a fault that a node may not
// have known of a lost node yet. A node serves clients also while its log is behind the leader's.
func (m *model) followsFault(event int) bool {
	f, _ := slices.BinarySearch(m.faults, event)
	return f > 0 && !m.isKnown(m.faults[f-1], event)
}

// repeatedAfterFault reports whether a QoS 2 message was delivered with QoS 1 after its publisher
// had sent it again. If a node was ever lost, the cluster cannot know who has had such a message.
func (m *model) repeatedAfterFault(d *delivery) bool {
	return d.qos == 1 && len(m.faults) > 0 && m.faults[0] < d.event &&
		slices.ContainsFunc(d.m.sends, func(t *transmission) bool {
			return t.continues && t.event < d.event
		})
}

// checkIdentifiers checks that a packet identifier belongs to the same message until the PUBREL
// [MQTT-4.3.3-10].
func (c *checker) checkIdentifiers(s *session) {
	open := make(map[uint16]*delivery)
	next := 0
	for i := range c.h {
		e := &c.h[i]
		if e.Kind != Release && e.Kind != Deliver || e.Client != s.client {
			continue
		}
		if conn := c.byConn[e.Conn]; conn == nil || conn.session != s || i >= s.uncertain {
			continue
		}
		if e.Kind == Release {
			delete(open, e.PacketID)
			continue
		}
		for next < len(s.deliveries) && s.deliveries[next].event < i {
			next++
		}
		if e.QoS != 2 || next == len(s.deliveries) || s.deliveries[next].event != i {
			continue
		}
		d := s.deliveries[next]
		if before := open[e.PacketID]; before != nil && before.m != d.m {
			c.found(PacketIdentifier, s.client, d.m, []int{before.event, i},
				"packet identifier %d came for message %q while that of message %q was not released", e.PacketID, d.m.name, before.m.name)
		}
		open[e.PacketID] = d
	}
}

// mayLookRepeated reports whether a QoS 2 message was delivered with QoS 1, and a fault may have
// kept the nodes from saying whether its publisher had sent it on an earlier connection.
func (m *model) mayLookRepeated(d *delivery) bool {
	return d.qos == 1 && d.m.qos == 2 && slices.ContainsFunc(d.m.sends, func(t *transmission) bool {
		return t.conn.present && !m.calm(t.conn.connect, d.event)
	})
}

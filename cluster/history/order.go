package history

import (
	"cmp"
	"slices"
)

// stream identifies messages that have an order: those of one publisher, topic and QoS, with the
// QoS at which one subscriber gets them.
type stream struct {
	publisher, topic string
	published, qos   int
}

// reach is how many messages Disorder compares with each message.
const reach = 1000

// checkOrder checks Disorder.
func (c *checker) checkOrder() {
	for _, s := range c.sessions {
		streams := make(map[stream][]*delivery)
		for _, list := range s.live() {
			d := list[0]
			if d.m.will != nil || d.m.topic == "" || d.m.refused() {
				continue
			}
			at := stream{d.m.client, d.m.topic, d.m.qos, d.qos}
			streams[at] = append(streams[at], d)
		}
		for at, list := range streams {
			if at.qos == 0 {
				// A client may still read an old connection while it reads a new one. Messages with
				// a higher QoS are sent again on the new one, so their first deliveries are in
				// order.
				slices.SortStableFunc(list, func(a, b *delivery) int {
					return cmp.Compare(a.conn.connect, b.conn.connect)
				})
			}
			c.checkStream(s, list)
		}
		c.checkAfterRetained(s)
		c.checkRetainedComesFirst(s)
	}
}

// checkAfterRetained checks that no older message follows a retained one on its connection. A
// message that was sent twice, that came through a group, or that met a fault may.
func (c *checker) checkAfterRetained(s *session) {
	type place struct {
		stream
		conn *conn
	}
	retained := make(map[place]*delivery)
	seen := make(map[*message]bool)
	for _, d := range s.deliveries {
		at := place{stream{d.m.client, d.m.topic, d.m.qos, d.qos}, d.conn}
		first := !seen[d.m]
		seen[d.m] = true
		if d.retain {
			retained[at] = d
			continue
		}
		r := retained[at]
		if r != nil && first && !d.dup && d.m.will == nil && len(d.m.sends) == 1 &&
			c.precedes(d.m, r.m) && c.calm(d.m.firstSent(), d.event) &&
			!slices.ContainsFunc(s.matching(d.m.topic), (*subscription).isShared) {
			c.found(Disorder, s.client, d.m,
				[]int{d.m.firstSent(), r.m.firstSent(), r.event, d.event},
				"message %q came after the retained %q and was sent before it", d.m.name, r.m.name)
		}
	}
}

// checkRetainedComesFirst checks that a retained message does not follow a message that has
// replaced it, on the same connection. It may if one of them was sent twice, or if the later one
// was refused or met a fault, so that it may not have been retained.
func (c *checker) checkRetainedComesFirst(s *session) {
	type place struct {
		stream
		conn *conn
	}
	latest := make(map[place]*delivery)
	for _, d := range s.deliveries {
		if !d.m.retain || d.dup || d.m.will != nil || len(d.m.sends) != 1 || d.m.refused() {
			continue
		}
		at := place{stream{d.m.client, d.m.topic, d.m.qos, d.qos}, d.conn}
		later := latest[at]
		if later == nil || !c.precedes(d.m, later.m) {
			latest[at] = d
			continue
		}
		if d.retain && c.calm(d.m.firstSent(), d.event) &&
			!slices.ContainsFunc(s.matching(d.m.topic), (*subscription).isShared) {
			c.found(RetainedStale, s.client, d.m,
				[]int{d.m.firstSent(), later.m.firstSent(), later.event, d.event},
				"retained message %q came after %q, which replaces it", d.m.name, later.m.name)
		}
	}
}

func (c *checker) checkStream(s *session, list []*delivery) {
	latest := list[0] // of the messages that have arrived, the one that was sent last
	for i, d := range list {
		if d.m.firstSent() >= latest.m.firstSent() {
			latest = d
			continue
		}
		passedOn := c.passedOn(s, d.m, d.event)
		inGap := false
		for _, before := range slices.Backward(list[max(0, i-reach):i]) {
			if !c.precedes(d.m, before.m) || sentAgain(s, d, before) {
				continue
			}
			if passedOn || c.sentAgainToGroup(s, d, before) {
				inGap = true
				continue
			}
			if isResentBetween(d, before) && c.acceptsDrop(s, d.m) {
				continue // a limit has dropped its first copy
			}
			c.found(Disorder, s.client, d.m,
				[]int{d.m.firstSent(), before.m.firstSent(), before.event, d.event},
				"message %q came after %q and was sent before it", d.m.name, before.m.name)
			inGap = false
			break
		}
		if inGap {
			c.accept(gapGroupOrder)
		}
	}
}

// precedes reports whether a was certainly published before b.
func (c *checker) precedes(a, b *message) bool {
	if ack := a.accepted(); ack != none && ack < b.firstSent() {
		return true
	}
	for _, tb := range b.sends {
		ok := slices.ContainsFunc(a.sends, func(ta *transmission) bool {
			return ta.conn == tb.conn && ta.event < tb.event
		})
		if !ok {
			return false
		}
	}
	return true
}

// sentAgain reports whether a late message may have been delivered only because it was sent again
// after the other one, since there may have been no subscription when the broker first read it.
// That was at the latest when the other one was delivered. The packets of two connections have no
// order: an UNSUBSCRIBE that was sent after the message may have been read before it.
func sentAgain(s *session, late, early *delivery) bool {
	first := late.m.firstSent()
	for _, sub := range s.matching(late.m.topic) {
		if sub.acked != none && sub.acked < first && sub.ended > early.event {
			return false
		}
	}
	return isResentBetween(late, early)
}

// isResentBetween reports whether the publisher has sent a late message again after the other one.
func isResentBetween(late, early *delivery) bool {
	return slices.ContainsFunc(late.m.sends, func(t *transmission) bool {
		return t.event > early.m.firstSent() && t.event < late.event
	})
}

// sentAgainToGroup reports whether a late message is the second one that a shared group has got,
// because its publisher sent it again after the other message. Another member must have got the
// first one. That member may be slow, or may leave and hand the first one on to this session. In a
// fault, the first one may also have been lost on its way to that member, with the publisher's
// node.
func (c *checker) sentAgainToGroup(s *session, late, early *delivery) bool {
	if !slices.ContainsFunc(late.m.sends, func(t *transmission) bool {
		return t.event > early.m.firstSent() && t.event < late.event
	}) {
		return false
	}
	if !c.calm(late.m.firstSent(), late.event) {
		return slices.ContainsFunc(s.matching(late.m.topic), (*subscription).isShared)
	}
	if late.m.qos == 2 {
		return false
	}
	return slices.ContainsFunc(s.matching(late.m.topic), func(sub *subscription) bool {
		return sub.group != "" && slices.ContainsFunc(c.sessions, func(member *session) bool {
			return member.memberOf(sub.group) &&
				slices.ContainsFunc(member.deliveries, func(d *delivery) bool {
					return d.m == late.m && d != late &&
						(member != s || c.memberLost(sub.group, late.event, d.event))
				})
		})
	})
}

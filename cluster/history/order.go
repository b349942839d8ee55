package history

import (
	"slices"
	"time"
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
		for _, list := range streams {
			c.checkStream(s, list)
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
		for _, before := range slices.Backward(list[max(0, i-reach):i]) {
			if c.precedes(d.m, before.m) && !c.passedOn(s, d, before) && !sentAgain(s, d, before) &&
				!c.sentAgainToGroup(s, d, before) {
				c.found(Disorder, s.client, d.m, []int{
					d.m.firstSent(), before.m.firstSent(),
					before.event, d.event,
				},
					"message %q came after %q and was sent before it", d.m.name, before.m.name)
				break
			}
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
	return slices.ContainsFunc(late.m.sends, func(t *transmission) bool {
		return t.event > early.m.firstSent() && t.event < late.event
	})
}

// sentAgainToGroup reports whether a late message is the second one that a shared group has got,
// because its publisher sent it again after the other message. Another member must have got the
// first one. That member may be slow, or may leave and hand the first one on to this session.
func (c *checker) sentAgainToGroup(s *session, late, early *delivery) bool {
	if late.m.qos == 2 || !slices.ContainsFunc(late.m.sends, func(t *transmission) bool {
		return t.event > early.m.firstSent() && t.event < late.event
	}) {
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

// passedOn reports whether a member of a matching shared subscription left while the broker may
// have had the two messages.
func (c *checker) passedOn(s *session, late, early *delivery) bool {
	from := min(late.m.firstSent(), early.m.firstSent())
	for _, sub := range s.matching(late.m.topic) {
		if sub.group != "" && (c.memberLost(sub.group, from, late.event) ||
			c.justClosed(sub.group, from)) {
			return true
		}
	}
	return false
}

// noticed is how long a broker or a client may need to notice that the other one has closed the
// connection.
const noticed = 100 * time.Millisecond

// spread is how long all nodes may need to learn that a member of a group has gone. Its node does
// not read from it while a SUBSCRIBE waits, and tells the others through the replicated log. Until
// then, they send messages for the group there, which are passed on behind later ones.
const spread = time.Second

// justClosed reports whether a member of a group lost its connection so shortly before an event
// that a node may have learned of it only afterwards.
func (c *checker) justClosed(group string, event int) bool {
	for _, s := range c.sessions {
		for _, k := range s.conns {
			if k.closed < event && k.closed != none && s.memberOf(group) &&
				c.h[k.closed].At >= c.h[event].At-spread {
				return true
			}
		}
	}
	return false
}

// memberLost reports whether a member of a group lost its connection or left the group between two
// events, or may have done so because of a fault.
func (c *checker) memberLost(group string, from, to int) bool {
	if !c.calm(from, to) {
		return true
	}
	for _, s := range c.sessions {
		if !s.memberOf(group) {
			continue
		}
		for _, k := range s.owner.conns { // a CONNECT may have ended the session without an answer
			for _, i := range []int{k.closed, k.disconnect, k.connect} {
				if i >= from && i <= to {
					return true
				}
			}
			if k.connect != none && k.connect < from && (k.connack == none ||
				k.connack >= from) && (k.closed == none || k.closed >= from) {
				// The client was connecting, and its previous connection was about to end.
				return true
			}
			if k.disconnect != none && k.disconnect < from && (k.closed == none ||
				k.closed >= from) {
				return true // the client had disconnected, and its node had not read that yet
			}
			if k.by == ByPeer && k.closed > to && c.h[k.closed].At <= c.h[to].At+noticed {
				return true // the broker had closed the connection, and the client noticed it later
			}
		}
		for _, sub := range s.subs {
			if sub.group == group && sub.ended >= from && sub.ended <= to {
				return true
			}
		}
	}
	return false
}

func (s *session) memberOf(group string) bool {
	return slices.ContainsFunc(s.subs, func(sub *subscription) bool { return sub.group == group })
}

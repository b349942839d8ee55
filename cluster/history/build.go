package history

import (
	"slices"
	"strconv"
	"time"
)

// exchange identifies an exchange by its connection and packet identifier.
type exchange struct {
	conn *conn
	id   uint16
}

// builder creates a model from the events.
type builder struct {
	*model
	published    map[exchange]*transmission // transmissions without a PUBACK or PUBREC
	subscribes   map[exchange]int           // SUBSCRIBE packets without a SUBACK
	unsubscribes map[exchange]int
}

func (b *builder) event(i int, e *Event) {
	switch e.Kind {
	case Connect:
		b.connect(i, e)
		return
	case Fault:
		b.faults = append(b.faults, i)
		switch e.Fault {
		case FaultKill:
			b.kills = append(b.kills, i)
		case FaultLoseAll:
			for _, m := range b.messages {
				if m.will != nil && m.will.closed != none && !b.isStoredAsDone(m, e.At) {
					m.interrupted++
				}
			}
			b.lostAll = i
		}
		return
	case Limit:
		b.limits[e.Client] = *e
		return
	case Calm:
		b.calms = append(b.calms, i)
		return
	case Quiet:
		b.quiet = i
		return
	}
	c := b.byConn[e.Conn]
	if c == nil {
		return // before its CONNECT, which no rule considers
	}
	switch e.Kind {
	case ConnAck:
		b.connack(i, e, c)
	case Closed:
		if c.closed == none {
			c.closed = i
			c.by = e.By
		}
	case Disconnect:
		c.disconnect = i
		c.disconnectCode = e.Code
		if e.SessionExpiry != nil {
			c.expiry = *e.SessionExpiry
		}
	case Disconnected:
		c.disconnected = i
	case Drained:
		c.drained = i
		if s := c.session; s != nil {
			s.drained, s.due = i, i
			if e.Asked {
				s.due = c.served
			}
		}
	case Ping:
		c.requests = append(c.requests, request{i, none})
	case Pong:
		for j := range c.requests { // find the first one without an answer
			if r := &c.requests[j]; r.answered == none && b.h[r.sent].Kind == Ping {
				b.answered(c, r, i)
				break
			}
		}
	case Publish:
		b.publish(i, e, c)
	case PubAck, PubRec:
		b.acked(i, e, c)
	case Deliver:
		b.deliver(i, e, c)
	case Release:
		if c.session != nil {
			delete(c.session.unreleased, e.PacketID)
			if d := c.session.lastQoS2[e.PacketID]; d != nil {
				d.released = i
			}
		}
	case Subscribe, Unsubscribe, SubAck, UnsubAck:
		b.subscription(i, e, c)
	}
}

// answered records that a request was answered, so the connection existed when the request was
// sent.
func (b *builder) answered(c *conn, r *request, i int) {
	r.answered = i
	c.served = max(c.served, r.sent)
	c.aliveUntil = max(c.aliveUntil, b.h[r.sent].At)
}

func (b *builder) answer(c *conn, sent, i int) {
	for j := range c.requests {
		if c.requests[j].sent == sent {
			b.answered(c, &c.requests[j], i)
			return
		}
	}
}

func (b *builder) connect(i int, e *Event) {
	if b.byConn[e.Conn] != nil {
		return // a second CONNECT is not considered
	}
	c := &conn{
		number: e.Conn, client: e.Client, node: e.Node, connect: i, connack: none, closed: none,
		clean: e.CleanStart, will: e.Will,
		disconnect: none, disconnected: none, drained: none, served: none, aliveUntil: e.At,
	}
	if e.SessionExpiry != nil {
		c.expiry = *e.SessionExpiry
	}
	cl := b.clients[e.Client]
	if cl == nil {
		cl = new(client)
		b.clients[e.Client] = cl
	}
	for _, other := range cl.conns {
		if other.connack == none && other.closed == none {
			cl.tangled = true
		}
	}
	cl.conns = append(cl.conns, c)
	b.byConn[e.Conn] = c
	b.conns = append(b.conns, c)
	if w := e.Will; w != nil && w.Message != "" && b.messages[w.Message] == nil {
		m := &message{
			name: w.Message, topic: w.Topic, client: e.Client, qos: w.QoS,
			retain: w.Retain, will: c,
		}
		b.messages[w.Message] = m
		b.order = append(b.order, m)
	}
}

func (b *builder) connack(i int, e *Event, c *conn) {
	c.connack = i
	if failed(e.Code) || c.session != nil {
		return
	}
	if e.SessionExpiry != nil {
		c.expiry = *e.SessionExpiry
	}
	cl := b.clients[c.client]
	c.present = e.SessionPresent || b.mayTellLoss(cl, c)
	var s *session
	if n := len(cl.sessions); c.present && n > 0 {
		s = cl.sessions[n-1]
	} else {
		s = &session{
			client: c.client, owner: cl, drained: none, due: none, uncertain: never,
			unreleased: make(map[uint16]*delivery), fromNothing: c.present,
			lastQoS2: make(map[uint16]*delivery),
		}
		cl.sessions = append(cl.sessions, s)
		b.sessions = append(b.sessions, s)
	}
	s.conns = append(s.conns, c)
	c.session = s
}

// mayTellLoss reports whether a CONNACK with Session Present 0 may be that of a session which has
// lost a message at a limit. Such a session goes on, with its subscriptions and its other messages.
func (b *builder) mayTellLoss(cl *client, c *conn) bool {
	hasLimit := b.limits[c.client].Messages > 0 || b.limits[prefixOf(c.client)].Bytes > 0
	if c.clean || !hasLimit || len(cl.sessions) == 0 {
		return false
	}
	before := cl.sessions[len(cl.sessions)-1].conns
	old := before[len(before)-1]
	if old.expiry == 0 || expired(old.aliveUntil, b.h[c.connack].At, min(old.expiry, c.expiry)) {
		return false
	}
	// A CONNECT since then may have ended the session, although it has got no answer.
	return !slices.ContainsFunc(cl.conns, func(other *conn) bool {
		return other != c && other.connect > old.connect && (other.clean || other.expiry == 0)
	})
}

func (b *builder) publish(i int, e *Event, c *conn) {
	t := &transmission{conn: c, event: i, packetID: e.PacketID, dup: e.Dup, ack: none}
	if e.QoS > 0 {
		b.published[exchange{c, e.PacketID}] = t
		c.requests = append(c.requests, request{i, none})
	}
	name := e.Message
	if e.Empty {
		// The message is empty and has no name. If it continues an exchange of QoS 2, it is the
		// message of that exchange. Otherwise it is a new one.
		name = emptyName(i)
		if before := b.emptyBefore(e, c); before != nil {
			name = before.name
		}
	}
	m := b.messages[name]
	if m == nil {
		m = &message{
			name: name, topic: e.Topic, client: e.Client, qos: e.QoS, retain: e.Retain,
			empty: e.Empty, expires: e.Expires,
		}
		b.messages[name] = m
		b.order = append(b.order, m)
	}
	if e.QoS == 2 && c.present {
		for _, before := range m.sends {
			if before.packetID == t.packetID && before.isRepeatedBy(e, c) {
				t.continues = true
				t.again = t.again || before.event > b.lostAll
			}
		}
	}
	m.sends = append(m.sends, t)
}

// isRepeatedBy reports whether the PUBLISH e on the connection c repeats the transmission t, which
// has the same message and packet identifier. A repetition is in the same session, and usually has
// DUP. A PUBLISH without DUP is a repetition too if t was sent on another connection, and the
// client had not got the answer to t when it made the connection c.
func (t *transmission) isRepeatedBy(e *Event, c *conn) bool {
	unanswered := t.conn != c && (t.ack == none || t.ack > c.connect)
	return t.conn.session == c.session && (e.Dup || unanswered)
}

// emptyBefore returns the empty message whose exchange of QoS 2 a PUBLISH continues, nil if there
// is none.
func (b *builder) emptyBefore(e *Event, c *conn) *message {
	if e.QoS != 2 || !c.present {
		return nil
	}
	for _, m := range slices.Backward(b.order) {
		if !m.empty || m.client != e.Client || m.topic != e.Topic {
			continue
		}
		if last := m.sends[len(m.sends)-1]; last.packetID == e.PacketID {
			if last.isRepeatedBy(e, c) {
				return m
			}
			return nil
		}
	}
	return nil
}

func (b *builder) acked(i int, e *Event, c *conn) {
	at := exchange{c, e.PacketID}
	t := b.published[at]
	if t == nil || t.ack != none {
		return
	}
	t.ack = i
	t.code = e.Code
	b.answer(c, t.event, i)
}

func (b *builder) deliver(i int, e *Event, c *conn) {
	s := c.session
	if s == nil || e.Empty || e.Corrupt != "" {
		return
	}
	m := b.messages[e.Message]
	if m == nil {
		return
	}
	if e.QoS == 2 {
		if before := s.unreleased[e.PacketID]; before != nil && before.m == m {
			before.repeats = append(before.repeats, i)
			return
		}
		if later := b.laterOn(s, m, e.PacketID, c); later != nil {
			later.repeats = append(later.repeats, i)
			return
		}
	}
	d := &delivery{m: m, conn: c, event: i, qos: e.QoS, dup: e.Dup, retain: e.Retain}
	if e.QoS == 2 {
		s.unreleased[e.PacketID] = d
		s.lastQoS2[e.PacketID] = d
	}
	s.deliveries = append(s.deliveries, d)
}

// laterOn returns the same delivery on a later connection of the client. A client that reconnects
// may still read messages from the old connection, when the exchange is already over on the new
// one.
func (b *builder) laterOn(s *session, m *message, packetID uint16, c *conn) *delivery {
	last := s.conns[len(s.conns)-1]
	if last == c || last.connack == none {
		return nil
	}
	for _, d := range slices.Backward(s.deliveries) {
		if d.m == m && d.conn.number > c.number && d.qos == 2 && b.h[d.event].PacketID == packetID {
			return d
		}
	}
	return nil
}

func (b *builder) subscription(i int, e *Event, c *conn) {
	s := c.session
	if s == nil {
		return
	}
	at := exchange{c, e.PacketID}
	switch e.Kind {
	case Subscribe:
		b.subscribes[at] = i
		c.requests = append(c.requests, request{i, none})
		for _, f := range e.Subscriptions {
			s.end(f.TopicFilter, i)
			sub := &subscription{
				Subscription: f, sent: i, acked: none, ended: never,
				unacked: never,
			}
			sub.filter, sub.group = shareOf(f.TopicFilter)
			s.subs = append(s.subs, sub)
		}
	case SubAck:
		sent, ok := b.subscribes[at]
		if !ok {
			return
		}
		b.answer(c, sent, i)
		n := 0
		for _, sub := range s.subs {
			if sub.sent == sent && n < len(e.Codes) {
				if !failed(e.Codes[n]) {
					sub.acked = i
					sub.granted = e.Codes[n]
				}
				n++
			}
		}
	case Unsubscribe:
		b.unsubscribes[at] = i
		c.requests = append(c.requests, request{i, none})
		for _, f := range e.Subscriptions {
			s.end(f.TopicFilter, i)
		}
	case UnsubAck:
		sent, ok := b.unsubscribes[at]
		if !ok {
			return
		}
		b.answer(c, sent, i)
		for _, f := range b.h[sent].Subscriptions {
			for _, sub := range s.subs {
				if sub.TopicFilter == f.TopicFilter && sub.ended <= sent && sub.unacked == never {
					sub.unacked = i
				}
			}
		}
	}
}

// end records that a subscription may have ended or may have been replaced.
func (s *session) end(filter string, i int) {
	for _, sub := range s.subs {
		if sub.TopicFilter == filter && sub.ended == never {
			sub.ended = i
		}
	}
}

// expired reports whether a session that certainly existed at end may have expired at now.
func expired(end, now time.Duration, expiry uint32) bool {
	return expiry != 1<<32-1 && now-end >= time.Duration(expiry)*time.Second
}

// emptyName returns a name for an empty message, which is that of its event.
func emptyName(i int) string { return "(empty, event " + strconv.Itoa(i+1) + ")" }

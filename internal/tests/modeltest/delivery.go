package modeltest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// state is how far a delivery is, as its client sees it.
type state int

const (
	queued   state = iota
	sent           // the client has the PUBLISH
	released       // it has sent PUBREC
	done
)

// delivery is a message for one session.
type delivery struct {
	msg    *message
	qos    packets.QoS
	retain bool
	ids    []uint32
	// anyIDs is set if the client has got this or another copy without its identifiers, in MQTT 3.
	anyIDs bool
	// retainedFor is the filter of the SUBSCRIBE that has found it as a retained message, or "".
	retainedFor string
	group       *groupMessage // nil unless it has come through a shared subscription

	state    state
	packetID uint16
	changed  time.Time // when it got its state
	refused  bool      // by a PUBREC with an error

	optional bool   // the broker need not send it, or not again
	dropped  bool   // the broker has counted a drop for it
	gap      string // names the gap if the broker should not send it at all
	inDoubt  bool   // after a fault, the broker may not know whether it has sent it
	unreadAs uint16 // its Packet Identifier on a connection that the client had given up, or 0
	// late is set for a retained message whose client a crash has hit. It may follow later messages.
	late bool
	// resumed is set if it has come about before the present connection.
	resumed bool
}

// packet returns the PUBLISH without the fields that depend on the moment.
func (d *delivery) packet(c *connection) *packets.Publish {
	p := &packets.Publish{TopicName: d.msg.TopicName, Payload: d.msg.Payload, QoS: d.qos, Retain: d.retain}
	if c.isV5() {
		p.Properties = d.msg.Properties // [MQTT-3.3.2-4, -15..18, -20]
		p.Properties.SubscriptionIdentifiers = d.ids
	}
	return p
}

func (d *delivery) equals(c *connection, p *packets.Publish) bool {
	want := d.packet(c)
	if d.anyIDs {
		want.Properties.SubscriptionIdentifiers = p.Properties.SubscriptionIdentifiers
	}
	return bytes.Equal(d.msg.Payload, p.Payload) && contentOf(want) == contentOf(p)
}

func (m *Model) add(s *session, d *delivery) {
	d.changed = m.now
	d.inDoubt = m.IsRecovering()
	switch {
	case d.qos > 0:
	case s.connecting, m.IsRecovering(): // at most once
		d.optional = true
	case s.conn == nil && !m.options.QueueQoS0:
		return
	case m.options.QueueQoS0 && m.mayBeFull(s): // it could not have been refused
		d.optional = true
	}
	if s.conn != nil && !s.conn.takes(d.msg) {
		d.optional = true // it is discarded if its turn comes on this connection [MQTT-3.1.2-25]
	}
	if d.msg.isWill && m.options.QueueQoS0 && m.mayBeFull(s) {
		s.excuseWillsBeside(d.msg)
	}
	s.deliveries = append(s.deliveries, d)
}

// excuseWillsBeside makes the wills of QoS 0 optional that the broker may have published after
// another one, which may have filled the queue.
func (s *session) excuseWillsBeside(will *message) {
	for _, d := range s.deliveries {
		mayBeLater := d.msg.isWill && !d.msg.at.latest.Before(will.at.earliest)
		if d.state == queued && d.qos == 0 && mayBeLater {
			d.optional = true
		}
	}
}

func (s *session) inFlight(id uint16) *delivery {
	for _, d := range s.deliveries {
		if d.packetID == id && (d.state == sent || d.state == released) {
			return d
		}
	}
	return nil
}

// unread returns the QoS 2 delivery that only the broker knows to have an identifier, or nil.
func (s *session) unread(id uint16) *delivery {
	for _, d := range s.deliveries {
		if d.unreadAs == id && d.qos == 2 && d.state == queued {
			return d
		}
	}
	return nil
}

// mustPublish reports whether the client still has to get a PUBLISH on its present connection.
func (m *Model) mustPublish(s *session, d *delivery) bool {
	switch {
	case d.optional:
		return false
	case d.state == queued:
		return !m.mayBeExpired(d.msg)
	}
	// After a crash, the broker may take a message for one that has expired before it was sent.
	return d.state == sent && !s.conn.open[d.packetID] && !(d.inDoubt && m.mayBeExpired(d.msg))
}

// dueFor returns the first packet that a connected client lacks.
func (m *Model) dueFor(s *session) error {
	for _, d := range s.deliveries {
		if _, open := s.conn.open[d.packetID]; d.state == released && (!open || len(s.conn.pubRels) > 0) {
			return fmt.Errorf("missing PUBREL: %s lacks it for #%d", s.id, d.packetID)
		}
		if s.conn.hasRoom() && m.mustPublish(s, d) && !m.moveNeedlessDrop(s, d) {
			return fmt.Errorf("missing message: %s lacks %s", s.id, contentOf(d.packet(s.conn)))
		}
	}
	return nil
}

func (m *Model) gotPublish(s *session, p *packets.Publish) error {
	if err := s.conn.admit(p); err != nil {
		return err
	}
	if err := m.CheckRight(s.id, p); err != nil {
		return err
	}
	d, err := m.identify(s, p)
	if err != nil {
		return err
	}
	if d.gap != "" {
		m.Gaps[d.gap]++
	}
	if d.state == queued && p.Dup && d.gap == "" {
		m.Gaps["dup-after-failure"]++
	}
	for _, other := range s.deliveries {
		isAlike := other.msg == d.msg && other.qos == d.qos
		if !s.conn.isV5() && isAlike && (d.group != nil || other != d) {
			d.anyIDs, other.anyIDs = true, true
		}
	}
	if g := d.group; g != nil && (g.holder == nil || g.holder.state != done) {
		g.holder = d
	}
	if m.options.DropsOldest && d.dropped { // it was on its way, so the drop was of a later one
		m.dropOldest(s, d.msg.TopicName, d.qos)
	}
	d.optional = false
	d.state = sent
	d.changed = m.now
	d.packetID = p.PacketID
	if p.QoS == 0 {
		m.complete(s, d)
	} else {
		s.conn.open[p.PacketID] = true
	}
	return nil
}

// admit checks a PUBLISH against the limits of the CONNECT, and resolves its Topic Alias.
func (c *connection) admit(p *packets.Publish) error {
	if uint32(p.Size(c.ProtocolVersion)) > c.Properties.MaximumPacketSize.Or(math.MaxUint32) {
		return errors.New("too large: [MQTT-3.1.2-24]")
	}
	if alias, ok := p.Properties.TopicAlias.Get(); ok {
		if alias > c.Properties.TopicAliasMaximum.Value {
			return errors.New("wrong alias: [MQTT-3.1.2-26]")
		}
		p.TopicName = cmp.Or(p.TopicName, c.aliases[alias])
		c.aliases[alias] = p.TopicName
	}
	if _, open := c.open[p.PacketID]; open {
		return errors.New("identifier in use: on this connection [MQTT-4.4.0-1]")
	}
	window := 0
	for _, published := range c.open {
		if published {
			window++
		}
	}
	if p.QoS > 0 && window >= int(c.Properties.ReceiveMaximum.Or(math.MaxUint16)) {
		return errors.New("beyond the Receive Maximum: [MQTT-3.3.4-9]")
	}
	return nil
}

// identify returns the delivery that a PUBLISH belongs to.
func (m *Model) identify(s *session, p *packets.Publish) (*delivery, error) {
	if d := s.inFlight(p.PacketID); d != nil {
		switch {
		case d.state == sent && d.equals(s.conn, p) && (p.Dup || !d.optional || !s.hasQueued(p)):
			s.excuseInDoubt(d, p)
			return d, m.checkResent(s, d, p)
		case d.qos == 2 || m.mustPublish(s, d):
			return nil, errors.New("identifier in use: from an earlier connection [MQTT-2.2.1-4]")
		}
		d.state = done
	}
	var wrong error
	for rank := range 3 {
		for _, d := range s.deliveries {
			if d.state != queued || d.rank() != rank || !d.equals(s.conn, p) {
				continue
			}
			err := m.checkFirst(s, d, p)
			if (err != nil || d.dropped) && m.moveDropsBefore(s, d) {
				err = m.checkFirst(s, d, p)
			}
			if err == nil {
				s.excuseLate(d)
				m.excuseEqual(s, d, p)
				return d, nil
			}
			wrong = cmp.Or(wrong, err)
		}
	}
	if wrong != nil {
		return nil, wrong
	}
	return m.identifyShared(s, p)
}

// rank orders deliveries that a packet cannot tell apart, the most probable first. A drop is
// certain for a live message, while it may be for any of the retained ones.
func (d *delivery) rank() int {
	switch {
	case !d.optional:
		return 0
	case !d.dropped || d.retainedFor != "":
		return 1
	}
	return 2
}

// hasQueued reports whether a PUBLISH may be one that the client has not had. It may equal one that
// was dropped in flight, as a retained message does that comes for a new subscription.
func (s *session) hasQueued(p *packets.Publish) bool {
	return slices.ContainsFunc(s.deliveries, func(d *delivery) bool {
		return d.state == queued && d.equals(s.conn, p)
	})
}

// excuseInDoubt is called when a PUBLISH is taken for a delivery in flight. If the broker may have
// dropped that delivery, the PUBLISH may be an equal one that has got DUP through a crash.
func (s *session) excuseInDoubt(resent *delivery, p *packets.Publish) {
	for _, d := range s.deliveries {
		if resent.optional && d.state == queued && d.inDoubt && !d.optional && d.equals(s.conn, p) {
			d.optional = true
			return
		}
	}
}

// excuseEqual makes the next equal delivery optional if the one that a packet was taken for may
// have expired. In MQTT 3, nothing tells two empty messages of a topic apart.
func (m *Model) excuseEqual(s *session, got *delivery, p *packets.Publish) {
	if !m.mayBeExpired(got.msg) {
		return
	}
	for _, d := range s.deliveries {
		if d.state == queued && m.mustPublish(s, d) && d.equals(s.conn, p) {
			d.optional = true
			return
		}
	}
}

// excuseLate lets a retained message that is sent again stand for those that a crash has cut off.
// There are several if the client has repeated its SUBSCRIBE.
func (s *session) excuseLate(got *delivery) {
	for _, d := range s.deliveries {
		if d.late && d.state == queued && d.msg == got.msg && d.retainedFor == got.retainedFor {
			d.optional = true
		}
	}
}

// checkResent judges a PUBLISH that the client has had on an earlier connection.
func (m *Model) checkResent(s *session, d *delivery, p *packets.Publish) error {
	if !p.Dup {
		return errors.New("DUP missing: [MQTT-3.3.1-1]")
	}
	return cmp.Or(m.checkOrder(s, d), m.checkInterval(s, d.msg, p))
}

// checkFirst judges a PUBLISH that the client has not had.
func (m *Model) checkFirst(s *session, d *delivery, p *packets.Publish) error {
	if p.Dup && !d.inDoubt {
		return errors.New("needless DUP: [MQTT-4.3.2-2]")
	}
	if !p.Dup && m.hasExpired(d.msg) {
		return errors.New("expired message: [MQTT-3.3.2-5]")
	}
	return cmp.Or(m.checkOrder(s, d), m.checkInterval(s, d.msg, p))
}

// checkInterval judges the Message Expiry Interval, which counts down [MQTT-3.3.2-6].
func (m *Model) checkInterval(s *session, msg *message, p *packets.Publish) error {
	whole, has := msg.Properties.MessageExpiryInterval.Get()
	left, got := p.Properties.MessageExpiryInterval.Get()
	if got != (has && s.conn.isV5()) {
		return errors.New("wrong expiry: the property was added or removed")
	}
	ends := m.eventAt.Add(time.Duration(left) * time.Second)
	want := msg.at.after(whole)
	if got && (ends.Before(want.earliest) || left > 0 && ends.After(want.latest)) {
		return fmt.Errorf("wrong expiry: about %v are left", want.earliest.Sub(m.eventAt))
	}
	return nil
}

// checkOrder returns an error if a delivery overtakes one that must come before it.
func (m *Model) checkOrder(s *session, d *delivery) error {
	if d.group != nil || d.gap != "" {
		return nil
	}
	for _, before := range s.deliveries[:slices.Index(s.deliveries, d)] {
		if before.group != nil || before.gap != "" || !precedes(before, d) || !m.mustPublish(s, before) {
			continue
		}
		switch {
		case before.late:
			m.Gaps["retained-again"]++
		case before.resumed && before.qos > 0 && d.qos == 0:
			m.Gaps["order-after-resume"]++
		default:
			return fmt.Errorf("wrong order: it overtakes %s", contentOf(before.packet(s.conn)))
		}
	}
	return nil
}

// precedes reports whether a must be sent before b, which came about later.
func precedes(a, b *delivery) bool {
	if a.msg.isDirect != b.msg.isDirect {
		return false
	}
	if a.retainedFor != "" { // guarantee 6
		return b.retainedFor == "" && (a.state == queued || b.state == queued && b.qos > 0)
	}
	x, y := a.msg, b.msg // [MQTT-4.6.0-5]
	return x != y && x.publisher == y.publisher && x.TopicName == y.TopicName && x.QoS == y.QoS &&
		a.qos == b.qos && !b.late
}

func (m *Model) complete(s *session, d *delivery) {
	delete(s.conn.open, d.packetID)
	d.state = done
	d.changed = m.now
	if d.group != nil { // another member may have a copy, which it need not acknowledge
		d.group.holder = d
	}
}

func (m *Model) pubRecSent(s *session, p *packets.PubRec) {
	d := s.inFlight(p.PacketID)
	if p.ReasonCode.IsError() {
		m.complete(s, d) // [MQTT-4.4.0-2]
		d.refused = true
		return
	}
	d.state = released
	s.conn.pubRels = append(s.conn.pubRels, p.PacketID)
}

func (m *Model) gotPubRel(s *session, p *packets.PubRel) error {
	c := s.conn
	d := s.inFlight(p.PacketID)
	if d == nil {
		d = s.unread(p.PacketID)
	}
	_, open := c.open[p.PacketID]
	switch {
	case len(c.pubRels) > 0 && c.pubRels[0] == p.PacketID: // [MQTT-4.6.0-4]
		c.pubRels = c.pubRels[1:]
		return nil
	case open:
	case d != nil && d.state == released: // [MQTT-4.4.0-1]
		c.open[p.PacketID] = false
		return nil
	case d == nil && s.crashed, d != nil && !m.mustPublish(s, d): // it only frees the identifier
		if d != nil {
			d.state = done
		}
		c.open[p.PacketID] = false
		s.releasedAgain = append(s.releasedAgain, m.now)
		return nil
	}
	return errors.New("unexpected PUBREL: [MQTT-4.3.3-4]")
}

func (m *Model) pubCompSent(s *session, p *packets.PubComp) {
	delete(s.conn.open, p.PacketID)
	if d := s.inFlight(p.PacketID); d != nil {
		m.complete(s, d)
	}
}

// Unread records a PUBLISH that was sent on a connection which its client had given up.
func (m *Model) Unread(client string, p *packets.Publish) {
	if s := m.sessions[client]; s != nil {
		for _, d := range s.deliveries {
			if bytes.Equal(d.msg.Payload, p.Payload) {
				d.inDoubt = true
				d.unreadAs = p.PacketID
			}
		}
	}
	for _, g := range m.shared {
		g.optional = g.optional || p.QoS != 1 && bytes.Equal(g.msg.Payload, p.Payload) // [MQTT-4.8.2-5]
	}
}

// UnreadPubRel is Unread for a PUBREL. The broker does not repeat one that only frees the
// identifier of a message that it has discarded.
func (m *Model) UnreadPubRel(client string, p *packets.PubRel) {
	s := m.sessions[client]
	if s == nil {
		return
	}
	if d := s.inFlight(p.PacketID); d != nil && d.state == sent && d.qos == 2 && d.optional {
		m.Gaps["release-not-repeated"]++
		d.state = done
	}
}

// deliveriesFail records what a fault may do to the messages of a session. hit says that it ends
// the client's connection.
func (m *Model) deliveriesFail(s *session, crash, hit bool) {
	s.crashed = true
	wasReplaying := slices.ContainsFunc(s.deliveries, func(d *delivery) bool {
		return d.retainedFor != "" && m.now.Sub(d.changed) < instant
	})
	for _, d := range s.deliveries {
		d.inDoubt = true
		d.optional = d.optional || d.qos == 0
		if !crash || s.conn != nil && !hit {
			continue
		}
		d.late = d.late || d.retainedFor != "" && hit
		sub := s.subscriptions[d.retainedFor]
		if sub != nil && hit && (d.state == queued || m.now.Sub(d.changed) < instant) {
			sub.interrupted = true
			if d.state == sent && d.qos == 1 { // it may have been sent before it was stored
				d.state = queued
			}
		}
		// A message that has waited behind retained ones gets a new place, and so a new identifier.
		if wasReplaying && d.retainedFor == "" && d.group == nil && d.state == sent && d.qos == 1 &&
			m.now.Sub(d.changed) < instant {
			m.Gaps["copy-after-kill"]++
			d.state = queued
		}
		if d.msg.isOpen && d.state == sent && d.qos == 1 { // it was sent before it was stored
			m.Gaps["copy-without-dup"]++
			d.state = queued
			if d.group != nil { // any member may get it now
				d.state = done
				d.group.holder = nil
				continue
			}
		}
		// The broker answers neither a PUBACK nor a refusal, so the client cannot count on them.
		if d.state == done && (d.qos == 1 || d.refused) && m.now.Sub(d.changed) < writeDelay {
			s.allowCopy(*d, "copy-after-kill")
		}
		if d.state == done && d.qos == 0 && d.msg.isOpen {
			s.allowCopy(*d, "copy-without-dup")
		}
	}
}

func (s *session) allowCopy(d delivery, gap string) {
	d.state = queued
	d.optional = true
	d.gap = gap
	s.deliveries = append(s.deliveries, &d)
}

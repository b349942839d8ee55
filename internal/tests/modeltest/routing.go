package modeltest

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// message is an Application Message.
type message struct {
	packets.Publish
	publisher string
	tenant    string
	at        span // when the broker has got it
	isWill    bool
	isDirect  bool // it is from Send
	isOpen    bool // its publisher has neither PUBACK nor PUBREC yet
}

// retainedKey is a topic of a tenant.
type retainedKey struct{ tenant, topic string }

func (msg *message) key() retainedKey { return retainedKey{msg.tenant, msg.TopicName} }

func (m *Model) mayBeExpired(msg *message) bool {
	interval, ok := msg.Properties.MessageExpiryInterval.Get()
	return ok && !m.now.Before(msg.at.after(interval).earliest)
}

func (m *Model) hasExpired(msg *message) bool {
	interval, ok := msg.Properties.MessageExpiryInterval.Get()
	return ok && m.now.After(msg.at.after(interval).latest)
}

// subscription is a Subscription with its identifier.
type subscription struct {
	packets.Subscription
	ids []uint32
	// interrupted is set if the broker has crashed before the client had all its retained messages.
	interrupted bool
}

func (sub *subscription) isShared() bool { return strings.HasPrefix(sub.TopicFilter, "$share/") }

// filter returns the TopicFilter without "$share/…".
func (sub *subscription) filter() string {
	if sub.isShared() {
		return strings.SplitN(sub.TopicFilter, "/", 3)[2]
	}
	return sub.TopicFilter
}

func (sub *subscription) matches(topic string) bool { return matches(sub.filter(), topic) }

// matches implements section 4.7.
func matches(topicFilter, topic string) bool {
	filter := strings.Split(topicFilter, "/")
	levels := strings.Split(topic, "/")
	if strings.HasPrefix(topic, "$") && filter[0] != levels[0] {
		return false // [MQTT-4.7.2-1]
	}
	for i, f := range filter {
		if f == "#" {
			return true
		}
		if i == len(levels) || f != "+" && f != levels[i] {
			return false
		}
	}
	return len(filter) == len(levels)
}

// wants reports whether a session gets a message through a subscription that is not shared.
func (s *session) wants(sub *subscription, msg *message) bool {
	own := sub.NoLocal && msg.publisher == s.id // [MQTT-3.8.3-3]
	return msg.tenant == s.tenant && !sub.isShared() && !own && sub.matches(msg.TopicName)
}

// deliveryOf returns a message as a subscription gets it [MQTT-3.8.4-8] [MQTT-3.3.1-12, -13].
func (sub *subscription) deliveryOf(msg *message) *delivery {
	return &delivery{
		msg: msg, qos: min(msg.QoS, sub.QoS), retain: msg.Retain && sub.RetainAsPublished, ids: sub.ids,
	}
}

func (m *Model) subscribe(s *session, p *packets.Subscribe) {
	ack := &packets.SubAck{PacketID: p.PacketID}
	for _, asked := range p.Subscriptions {
		sub := &subscription{Subscription: asked, ids: p.Properties.SubscriptionIdentifiers}
		if m.refuses(s.id, sub) { // an earlier subscription stays, and is suspended
			code := packets.UnspecifiedError
			if s.conn.isV5() {
				code = packets.NotAuthorized
			}
			ack.ReasonCodes = append(ack.ReasonCodes, code)
			continue
		}
		isNew := s.subscriptions[sub.TopicFilter] == nil
		s.subscriptions[sub.TopicFilter] = sub // [MQTT-3.8.4-3]
		ack.ReasonCodes = append(ack.ReasonCodes, packets.ReasonCode(sub.QoS))
		if sub.RetainHandling == 0 || sub.RetainHandling == 1 && isNew { // [MQTT-3.3.1-9..11]
			m.addRetained(s, sub)
		}
	}
	m.offerToMember(s)
	s.conn.expect(ack)
}

// addRetained gives a session the retained messages for a subscription, and returns them.
func (m *Model) addRetained(s *session, sub *subscription) (added []*delivery) {
	byTopic := func(a, b *message) int { return strings.Compare(a.TopicName, b.TopicName) }
	for _, msg := range slices.SortedFunc(maps.Values(m.retained), byTopic) {
		if s.wants(sub, msg) {
			d := sub.deliveryOf(msg)
			d.optional = !m.mayRead(s.id, msg.TopicName) // the right may be back when its turn comes
			d.retain = true
			d.retainedFor = sub.TopicFilter
			m.add(s, d)
			added = append(added, d)
		}
	}
	return added
}

// repeatRetained lets a client that returns after a crash get retained messages once more.
func (m *Model) repeatRetained(s *session) {
	for _, sub := range s.subscriptions {
		if !sub.interrupted {
			continue
		}
		sub.interrupted = false
		for _, d := range s.deliveries { // the client may have subscribed again, with other options
			isCutOff := d.retainedFor == sub.TopicFilter && d.state == queued
			d.optional = d.optional || isCutOff && (!s.wants(sub, d.msg) || d.qos > sub.QoS)
		}
		for _, d := range m.addRetained(s, sub) {
			d.optional = true
			d.gap = "retained-again"
		}
	}
}

func (m *Model) unsubscribe(s *session, p *packets.Unsubscribe) {
	ack := &packets.UnsubAck{PacketID: p.PacketID}
	for _, filter := range p.TopicFilters {
		code := packets.Success
		if s.subscriptions[filter] == nil {
			code = packets.NoSubscriptionExisted
		}
		if s.conn.isV5() {
			ack.ReasonCodes = append(ack.ReasonCodes, code)
		}
		m.Unsubscribed(s.id, filter)
	}
	s.conn.expect(ack)
}

// Unsubscribed records that a client or an operator has ended a subscription. Its messages stay.
func (m *Model) Unsubscribed(client, filter string) {
	s := m.sessions[client]
	if s == nil {
		return
	}
	delete(s.subscriptions, filter)
	for _, d := range s.deliveries {
		// The next check of permissions drops a waiting QoS 0 message that no subscription covers.
		mayGo := d.retainedFor == filter || d.qos == 0 && !d.msg.isDirect && !s.isSubscribedTo(d.msg)
		d.optional = d.optional || mayGo && d.state == queued // section 3.10.4
	}
}

func (s *session) isSubscribedTo(msg *message) bool {
	for _, sub := range s.subscriptions {
		if sub.matches(msg.TopicName) {
			return true
		}
	}
	return false
}

// Published records a message that the program has published for a tenant, by a call that has
// started now and returned at a later time.
func (m *Model) Published(tenant string, p *packets.Publish, returned time.Time) {
	m.route(&message{Publish: *p, tenant: tenant, at: span{m.now, later(returned, m.soon().latest)}})
}

func (m *Model) publish(s *session, p *packets.Publish) {
	matched := false
	if p.QoS == 2 && s.conn.takeFormer(p.PacketID) && p.Dup {
		s.received[p.PacketID] = true
	}
	if !s.received[p.PacketID] { // whether it has DUP or not [MQTT-4.3.3-10]
		s.published = &message{Publish: *p, publisher: s.id, tenant: s.tenant, at: m.soon(), isOpen: p.QoS > 0}
		matched = m.route(s.published)
	}
	codes := []packets.ReasonCode{packets.Success}
	if !matched {
		codes = append(codes, packets.NoMatchingSubscribers)
	}
	for _, code := range codes {
		switch p.QoS {
		case 1:
			s.conn.expect(&packets.PubAck{PacketID: p.PacketID, ReasonCode: code})
		case 2:
			s.conn.expect(&packets.PubRec{PacketID: p.PacketID, ReasonCode: code})
			s.received[p.PacketID] = true
		default:
			m.routedAt = later(m.routedAt, m.soon().latest)
		}
	}
}

// route gives a message to all who must get it, and reports whether there certainly is somebody.
func (m *Model) route(msg *message) (matched bool) {
	if msg.Retain {
		m.retain(msg)
	}
	for _, s := range m.allSessions() {
		if msg.tenant == s.tenant && !m.mayRead(s.id, msg.TopicName) {
			s.withheld = append(s.withheld, msg)
			continue
		}
		for _, d := range m.copiesFor(s, msg) {
			m.add(s, d)
			matched = matched || !m.mayHaveExpired(s) && !m.IsRecovering()
		}
	}
	m.routeToGroups(msg)
	return matched
}

// copiesFor returns one copy for all matching subscriptions, or one for each [MQTT-3.3.4-2..5].
func (m *Model) copiesFor(s *session, msg *message) (copies []*delivery) {
	for _, sub := range s.subscriptions {
		if !s.wants(sub, msg) {
			continue
		}
		d := sub.deliveryOf(msg)
		if len(copies) == 0 || m.options.PerSubscription {
			copies = append(copies, d)
			continue
		}
		one := copies[0]
		one.qos = max(one.qos, d.qos)
		one.retain = one.retain || d.retain
		one.ids = slices.Concat(one.ids, d.ids)
	}
	return copies
}

// retain replaces or removes the retained message of a topic [MQTT-3.3.1-5..7]. A client that still
// waits for the old one need not get it.
func (m *Model) retain(msg *message) {
	for _, s := range m.sessions {
		for _, d := range s.deliveries {
			if d.retainedFor != "" && d.msg.key() == msg.key() && d.state == queued {
				d.optional = true
			}
		}
	}
	m.retained[msg.key()] = msg
	if len(msg.Payload) == 0 {
		delete(m.retained, msg.key())
	}
	if msg.QoS == 0 {
		m.storedAt = msg.at.latest.Add(writeDelay)
	}
}

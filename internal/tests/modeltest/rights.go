package modeltest

import (
	"errors"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/packets"
)

// Rights are what the operator denies one client.
type Rights struct {
	// Denied is a TopicFilter that the client may not read, or "". Without Options.FilterOnDelivery
	// it is one level and "#", and no subscription starts with a wildcard. So it denies all or none
	// of the topics of a subscription.
	Denied string
	// Partly leaves SparedTopic out of Denied. The subscriptions that match it are still suspended.
	Partly bool
	NoWill bool // it may not publish to the topic of its will
	Banned bool
	// Ambiguous is set while the Authorizer's answers may mean that the user was deleted.
	Ambiguous bool
}

// SparedTopic is used only for messages to one client.
const SparedTopic = "t/for/one/client"

// TenantOf returns the tenant of a client, and its ClientID there. "x:a" is the client a of x.
func (o Options) TenantOf(client string) (tenant, id string) {
	tenant, id, found := strings.Cut(client, ":")
	if !found || !o.Users {
		return "", client
	}
	return tenant, id
}

func (m *Model) tenantOf(client string) string {
	tenant, _ := m.options.TenantOf(client)
	return tenant
}

// Rights returns the present permissions of a client.
func (m *Model) Rights(client string) Rights { return m.rights[client] }

// SetRights records a change of permissions.
func (m *Model) SetRights(client string, r Rights) {
	m.rights[client] = r
	if s := m.sessions[client]; s != nil {
		m.offerToMember(s)
	}
	m.excuseDenied()
}

// BeginChange records that an operator is changing the rules for a client. Until SetRights, the
// broker may drop what the next permissions deny, and send what either allow.
func (m *Model) BeginChange(client string, next Rights) {
	was := m.rights[client]
	m.SetRights(client, next)
	was.Partly = was.Partly || next.Partly
	if next.Denied != was.Denied {
		was.Denied = ""
	}
	m.rights[client] = was
}

// SetAmbiguous records whether the answers about a connected client are ambiguous. It gets nothing
// meanwhile, and loses only messages of QoS 0.
func (m *Model) SetAmbiguous(client string, isAmbiguous bool) {
	r := m.rights[client]
	r.Ambiguous = isAmbiguous
	m.rights[client] = r
	s := m.sessions[client]
	for _, d := range s.deliveries {
		d.optional = d.optional || d.qos == 0
	}
	for _, g := range m.shared {
		for _, sub := range g.offers[s] {
			g.optional = g.optional || min(sub.QoS, g.msg.QoS) == 0
		}
	}
}

// BeginBan records that an operator is banning a client, or lifting its ban. A delayed will that
// becomes due during a ban is dropped, even if the ban itself ends the session.
func (m *Model) BeginBan(client string, isBanned bool) {
	if m.banned == nil {
		m.banned = make(map[string]bool)
	}
	m.banned[client] = isBanned
}

func (m *Model) mayRead(client, topic string) bool {
	r := m.rights[client]
	return r.Denied == "" || !matches(r.Denied, topic) || r.Partly && topic == SparedTopic
}

// CheckRight returns an error if a client must not get a PUBLISH now, on whichever connection.
func (m *Model) CheckRight(client string, p *packets.Publish) error {
	switch {
	case m.rights[client].Banned:
		return errors.New("message for a banned client: " + client)
	case m.rights[client].Ambiguous:
		return errors.New("message after an ambiguous answer: " + client)
	case !m.mayRead(client, p.TopicName):
		return errors.New("denied message: " + client + " may not read it")
	}
	return nil
}

// refuses reports whether a SUBSCRIBE is refused, because its filter has a denied topic.
func (m *Model) refuses(client string, sub *subscription) bool {
	denied, _, _ := strings.Cut(m.rights[client].Denied, "/")
	if denied == "" || m.options.FilterOnDelivery {
		return false
	}
	first, _, _ := strings.Cut(sub.filter(), "/")
	return first == denied
}

// excuseDenied lets the broker drop the denied messages of connected clients. An offline client
// keeps them, because the right may be back when it returns. A group keeps them for its other
// members.
func (m *Model) excuseDenied() {
	for client, r := range m.rights {
		s := m.sessions[client]
		if s == nil || r.Denied == "" {
			continue
		}
		for _, d := range s.deliveries {
			isHere := s.conn != nil || s.connecting || d.group != nil
			if isHere && d.state != released && !m.mayRead(client, d.msg.TopicName) {
				d.optional = true
			}
		}
		for _, g := range m.shared {
			if g.offers[s] != nil && !m.mayRead(client, g.msg.TopicName) {
				g.optional = g.optional || !m.hasMember(g) || slices.Contains(g.inDoubt, s)
			}
		}
	}
}

// withheldFail records a crash. It may have come before the broker has removed the messages that it
// took for a session while it checked its permissions.
func (m *Model) withheldFail(s *session) {
	const gap = "suspension-after-crash"
	for _, msg := range s.withheld {
		if m.now.After(msg.at.latest) && !msg.isOpen {
			continue
		}
		for _, d := range m.copiesFor(s, msg) {
			d.inDoubt = true
			s.allowCopy(*d, gap)
		}
		for filter, sub := range s.subscriptions {
			if sub.isShared() && sub.matches(msg.TopicName) {
				g := m.addGroupMessage(msg, filter)
				g.optional = true
				g.gap = gap
			}
		}
	}
	s.withheld = nil
}

// Dropped judges a message that the broker has counted as dropped because a queue was full. Without
// such a count, no message may be missing.
func (m *Model) Dropped(client, topic string, qos packets.QoS) error {
	s := m.sessions[client]
	if s == nil {
		return nil
	}
	if _, isProtected := m.protection(s); isProtected {
		return errors.New("drop at a protected queue: " + client)
	}
	if m.options.TellsLoss && qos > 0 {
		m.noteDrop(s)
	}
	waiting := len(s.withheld)
	for _, g := range m.shared {
		if g.offers[s] != nil && g.holder == nil {
			waiting++
		}
	}
	for _, d := range s.deliveries {
		if d.state != done || m.now.Sub(d.changed) < instant {
			waiting++
		}
	}
	isNew := s.conn != nil && m.now.Sub(s.conn.since) < instant // the count may be for the session before
	if waiting <= m.options.QueuedMessages && !s.crashed && !isNew {
		return errors.New("needless drop: the queue of " + client + " has room")
	}
	if m.options.DropsOldest {
		m.dropOldest(s, topic, qos)
		return nil
	}
	// The count does not say whether it is for the last message or for a retained one. After a
	// crash, the model has several copies of a retained message, of which the broker sends one. Nor
	// does it say for which subscription it is, if each gets a copy.
	var last *delivery
	for _, d := range slices.Backward(s.deliveries) {
		fits := d.state == queued && !d.dropped && d.msg.TopicName == topic && d.qos == qos
		isRetained := d.retainedFor != ""
		switch {
		case !fits:
		case last == nil && !isRetained && (d.gap != "" || m.mayBeExpired(d.msg)):
			// A broadcast is dropped only when its session wakes. By then, a later one may have
			// expired, or a crash may have allowed a copy of an earlier message.
		case isRetained || last == nil:
			d.dropped = true
			d.optional = true
			if !isRetained {
				last = d
			}
		case d.msg == last.msg:
			d.optional = true
		}
	}
	return nil
}

// dropOldest takes a counted drop for that of the first message that the client must still get. So
// a broker that drops a later one misses that. The drop may be for a message that the client need
// not get anyway. Retained messages have no order, and the broker may or may not take one in doubt
// for sent.
func (m *Model) dropOldest(s *session, topic string, qos packets.QoS) {
	var first *delivery
	for _, d := range s.deliveries {
		maybeUnsent := d.state == queued || d.state == sent && d.inDoubt
		switch {
		case !maybeUnsent || d.dropped || d.msg.TopicName != topic || d.qos != qos:
		case d.retainedFor != "" || first == nil && d.inDoubt,
			first != nil && (d.msg == first.msg || d.msg.isWill):
			d.optional = true
		case first == nil && !d.optional && !m.mayBeExpired(d.msg):
			d.dropped, d.optional = true, true
			first = d
		}
	}
}

// moveDropsBefore reports whether counted drops explain messages that got has overtaken. Dropped
// takes a drop for that of the last message. But a session may take only the oldest broadcasts, and
// have space again for later ones.
func (m *Model) moveDropsBefore(s *session, got *delivery) (moved bool) {
	at := slices.Index(s.deliveries, got)
	for _, missing := range s.deliveries[:at] {
		if d := m.takeDrop(s, missing, s.deliveries[at:]); d != nil {
			d.optional = m.options.Users || s.crashed // these have reasons of their own
			moved = true
		}
	}
	return moved
}

// moveNeedlessDrop is moveDropsBefore for later messages that the client would not get anyway,
// because they have expired or are too large. Their drops must explain all that is still missing of
// the topic, since the first missing message may only be on its way.
func (m *Model) moveNeedlessDrop(s *session, missing *delivery) (moved bool) {
	var needless []*delivery
	due := 0
	for _, d := range s.deliveries[slices.Index(s.deliveries, missing):] {
		switch {
		case d.state != queued || d.msg.TopicName != missing.msg.TopicName || d.qos != missing.qos:
		case m.mustPublish(s, d):
			due++
		case d.dropped && (m.mayBeExpired(d.msg) || !s.conn.takes(d.msg)):
			needless = append(needless, d)
		}
	}
	return due <= len(needless) && m.takeDrop(s, missing, needless) != nil
}

// takeDrop gives a missing broadcast the counted drop of one of some later ones, and returns that
// one or nil.
func (m *Model) takeDrop(s *session, missing *delivery, later []*delivery) *delivery {
	if !m.options.Lists || missing.state != queued || !m.mustPublish(s, missing) {
		return nil
	}
	for _, d := range later {
		if d.state == queued && d.dropped && d.msg.TopicName == missing.msg.TopicName && d.qos == missing.qos {
			missing.dropped, missing.optional = true, true
			d.dropped = false
			return d
		}
	}
	return nil
}

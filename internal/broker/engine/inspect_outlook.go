package engine

import (
	"strings"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/view"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file answers, without delivering anything, the questions that the delivery of a
// message asks. Package inspect makes an explanation of the answers.

// Outlook says what a session would do with a message.
type Outlook struct {
	QoS packets.QoS // with which the client would get it
	// Size is that of the PUBLISH, and MaxSize the most that the client accepts, or 0.
	Size, MaxSize int
	QueueFull     bool
	// UsualSize is the average size of the payloads in the queue, and FullForUsual says that there
	// is no room for another such message.
	UsualSize    int
	FullForUsual bool
	// MayHaveExpired says that a full queue takes the message until its part on disk has been
	// searched.
	MayHaveExpired bool
	WhenFull       limits.QueuePolicy
	BrokerFull     bool // see TotalLimits.QueuedBytes
	BacklogFull    bool // and the message would add to it
	Refuses        bool // the queue is full, and refuses publishers
	WindowFull     bool // no further message may be in flight
	OutboxFull     bool // for QoS 0
	StoreFails     bool // and the session would have to store the message
	Intercepted    bool // there is a DeliverInterceptor
}

// Outlook considers a message with a payload of size bytes, for a subscription with the QoS
// subscribed and these Subscription Identifiers.
func (s *Session) Outlook(topic string, size int, qos, subscribed packets.QoS, ids []uint32,
) Outlook {
	b := s.b
	m := &core.Message{TopicName: topic}
	cost := m.Cost() + size
	o := Outlook{
		QoS:         b.cfg.Compatibility.outgoing(subscribed, qos),
		Intercepted: b.hooks.InterceptDeliver != nil,
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	conn := s.queue.Conn()
	p := packets.Publish{TopicName: strings.TrimPrefix(topic, conn.Mount), QoS: o.QoS, PacketID: 1}
	p.Properties.SubscriptionIdentifiers = ids
	o.Size = view.PublishSize(&p, conn.Version, size)
	o.MaxSize = conn.MaximumPacketSize
	if c := s.conn; c != nil {
		o.WindowFull = s.queue.InFlight() > 0 && !s.queue.HasRoom(b.Nano())
		c.mu.Lock()
		o.OutboxFull = c.unsentBytes() >= s.limits.QoS0Bytes || c.qos0.IsOverloaded()
		c.mu.Unlock()
	}
	limit := s.queueLimit()
	if s.phase == phase.Owned && s.queue.Len() > 0 && size <= limit.Bytes {
		m.Payload = make([]byte, min(size, max(0, limit.Bytes-s.queue.Bytes()+1)))
		s.queue.Expire(m, b.Nano()) // as the message would, if there is no room for it
	}
	missed := s.missedSize()
	queued, bytes := s.queue.Len()+missed.Len, s.queue.Bytes()+missed.Bytes
	o.WhenFull = s.limits.WhenFull
	o.MayHaveExpired = s.queue.MayExceed(m, b.Nano())
	o.QueueFull = queued > 0 && (queued >= limit.Len || bytes+cost > limit.Bytes)
	if queued > 0 {
		o.UsualSize = max(0, bytes/queued-(cost-size))
		o.FullForUsual = bytes+bytes/queued > limit.Bytes
	}
	denier, _ := s.deniedBy(cost, false)
	o.BrokerFull = denier != nil
	if s.isProtected() {
		o.QueueFull, o.FullForUsual, o.BrokerFull = false, false, false
	}
	o.Refuses = s.stillRefuses()
	o.BacklogFull = s.isPersistent() && (s.conn == nil || s.queue.Paged() != nil) &&
		b.backlog.IsReached()
	o.StoreFails = s.isPersistent() && b.isStoreFailing(s.clientID)
	return o
}

// Login is what a session knows of its client's login.
type Login struct {
	ClientID, Mount, User string
	// Principal is that of the present or the last connection, or nil.
	Principal *access.Principal
	Realm     *access.Realm // of the session's creator
	// Named has only the name by which the Authenticator may find the user. It may be nil.
	Named *access.Principal
	// IsKnown is set if the session has had a connection to this process, or knows its creator.
	IsKnown  bool
	HasLogin bool // see Session.hasLogin
	IsAbsent bool
}

// Login returns what the session knows of its client's login.
func (s *Session) Login() Login {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, creator := s.connFacts(), s.creator.get()
	l := Login{
		ClientID: s.clientID, Mount: f.Mount, User: f.User, Principal: s.lastPrincipal(),
		Realm: access.StoredPrincipal(creator.Name).Realm, HasLogin: s.hasLogin(),
		IsKnown: s.conn != nil || s.lastConn != nil || creator.Known, IsAbsent: s.conn == nil,
	}
	if name, isKnown := s.nameToFind(); isKnown {
		l.Named = access.StoredPrincipal(name)
	}
	return l
}

// lastPrincipal returns the principal of the present or the last connection, or nil if that was not
// to this process. The caller holds s.mu.
func (s *Session) lastPrincipal() *access.Principal {
	switch {
	case s.conn != nil:
		return s.conn.who.Load().principal
	case s.lastConn != nil:
		return s.lastConn.principal
	}
	return nil
}

// hasLogin reports whether the client has connected to this process, and its principal is known or
// can be found. The caller holds s.mu.
func (s *Session) hasLogin() bool {
	return s.lastPrincipal() != nil || s.lastConn != nil && s.lastConn.findAs != nil
}

// GroupMembers counts the members of a shared group on all nodes.
func (b *Broker) GroupMembers(name string) fsm.Members {
	m := b.groups.Get(name).Count()
	if b.cluster == nil {
		return m
	}
	for r := range b.cluster.State().Group(name) {
		if r.Node != b.cluster.Name() {
			m.All, m.Online = m.All+r.Members.All, m.Online+r.Members.Online
		}
	}
	return m
}

package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/recheck"
	"github.com/shoalmq/shoal/internal/broker/reserved"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/broker/view"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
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

// AccessAnswer is the answer to a question for the Authorizer.
type AccessAnswer struct {
	// Asked is false if there is an Authorizer, and the principal of the client is not known. If
	// only its name is, Err is the refusal for that name, which its attributes or groups may
	// overrule.
	Asked bool
	Err   error // why the access is denied; nil if it is allowed
	// Restricted: a subscription is allowed, but not for the topic. Err says why.
	Restricted bool
}

// MayPublish asks whether the client may publish a message.
func (s *Session) MayPublish(ctx context.Context, topic string, qos packets.QoS, retain bool,
) AccessAnswer {
	return s.ask(ctx, &AccessRequest{Action: ActionPublish, Topic: topic, QoS: qos, Retain: retain})
}

// MayUnknownPublish answers for a client without a session, whose principal is not known.
func (b *Broker) MayUnknownPublish(topic string) AccessAnswer {
	if isReserved(topic) || reserved.IsServerTopic(topic) {
		return AccessAnswer{Asked: true, Err: errTopicOfServer}
	}
	return AccessAnswer{Asked: !b.hasAuthorizer()}
}

// MayReceive asks whether the client may have a subscription, and get a topic through it.
func (s *Session) MayReceive(ctx context.Context, d *view.ClientSubscription, topic string,
) AccessAnswer {
	sub := newSubscription(d.TopicFilter, d.QoS, nil)
	var r rights.Restriction
	request := s.b.accessRequest(sub, &r)
	a := s.ask(ctx, &request)
	a.Restricted = a.Err == nil && !r.Allows(topic)
	if a.Restricted {
		// If the Authorizer cannot restrict the subscription, it refuses it, and may name the rule.
		request.Topic = topic
		request.Restriction = nil
		a.Err = cmp.Or(s.ask(ctx, &request).Err, errRestricted)
		s.Visit(func() { a.Asked = s.hasLogin() })
	}
	return a
}

func (s *Session) ask(ctx context.Context, r *AccessRequest) AccessAnswer {
	s.mu.Lock()
	f := s.connFacts()
	p := s.lastPrincipal()
	known := p != nil || s.lastConn != nil || s.creator.get().Known
	realm := storedPrincipal(s.creator.get().Name).Realm
	name, hasName := s.nameToFind()
	isAbsent := s.conn == nil
	s.mu.Unlock()
	switch {
	case isReserved(s.clientID):
		return AccessAnswer{Asked: true}
	case !strings.HasPrefix(s.b.topicsRead(r.Topic), f.Mount):
		return AccessAnswer{Asked: true, Err: outsideMountError(f.Mount)}
	case isReserved(r.Topic), reserved.IsForeign(r.Topic, s.clientID),
		r.Action == ActionPublish && reserved.IsServerTopic(r.Topic):
		return AccessAnswer{Asked: true, Err: errTopicOfServer}
	case !known:
		return AccessAnswer{Asked: !s.b.hasAuthorizer()}
	}
	if p != nil {
		// A login that has ended is denied everything. As in askForAbsent, its user's rights count.
		err := s.authorizeFor(ctx, p, r)
		if err == nil || !isAbsent || !isRefused(ctx, s.b.review(ctx, p)) {
			return AccessAnswer{Asked: true, Err: err}
		}
	}
	if hasName {
		if found, _ := s.b.findPrincipal(ctx, s.clientID, storedPrincipal(name)); found != nil {
			return AccessAnswer{Asked: true, Err: s.authorizeFor(ctx, found, r)}
		}
	}
	err := s.authorizeFor(ctx, &Principal{Name: f.User, Realm: realm}, r)
	return AccessAnswer{Asked: err == nil, Err: err}
}

// WhyUserIsRefused says why the user of an absent client cannot connect. It returns "" if the user
// can, or if the Authenticator cannot tell without a login.
func (s *Session) WhyUserIsRefused(ctx context.Context) string {
	s.mu.Lock()
	name, isKnown := s.nameToFind()
	isAbsent := s.conn == nil
	s.mu.Unlock()
	if !isAbsent || !isKnown || isReserved(s.clientID) {
		return ""
	}
	named := storedPrincipal(name)
	_, err := s.b.findPrincipal(recheck.ForLogin(ctx), s.clientID, named)
	switch {
	case errors.Is(err, recheck.ErrDisabled):
		return fmt.Sprintf("its user %q is disabled", named.Name)
	case !isRefused(ctx, err):
		return ""
	}
	if _, err := s.b.lookUp(ctx, s.clientID, named); errors.Is(err, errUserGone) {
		return fmt.Sprintf("its user %q does not exist", named.Name)
	}
	return ""
}

// lastPrincipal returns the principal of the present or the last connection, or nil if that was not
// to this process. The caller holds s.mu.
func (s *Session) lastPrincipal() *Principal {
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

var errRestricted = errors.New("the rules of the client leave out this topic")

var errTopicOfServer = &errs.Error{
	ReasonCode: packets.NotAuthorized, Reason: "the topic belongs to the server",
}

func outsideMountError(mount string) error {
	return &errs.Error{
		ReasonCode: packets.NotAuthorized,
		Reason:     fmt.Sprintf("all topics of the client begin with its mount point %q", mount),
	}
}

// accessRequest returns the question whether the subscription is allowed, without its client.
func (b *Broker) accessRequest(sub *Subscription, r *rights.Restriction) AccessRequest {
	share, _, _ := topics.ParseShare(sub.filter)
	topic := sub.match()
	if f, ok := streamname.Parse(sub.filter); ok && b.own.HasStreams() {
		topic = f.Right(f.Topics)
	}
	return AccessRequest{
		Action: ActionSubscribe, Topic: topic, QoS: sub.qos, Group: share.Group, Restriction: r,
	}
}

// authorizeFor asks the Authorizer on a goroutine other than that of the connection.
func (s *Session) authorizeFor(ctx context.Context, p *Principal, r *AccessRequest) error {
	r.ClientID = s.clientID
	r.Principal = p
	err := errPanic
	s.b.Guard(func() { err = s.b.authorize(ctx, r) })
	return err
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

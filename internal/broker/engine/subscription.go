package engine

import (
	"cmp"
	"errors"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Subscription is one subscription of a session, or of the application. Once it is in the index,
// only ended, retainedPending, place and retainedDedup change; a new SUBSCRIBE replaces it.
type Subscription struct {
	s     *Session           // nil for a subscription of the program
	local *LocalSubscription // nil for a subscription of a session

	filter            string // as in SUBSCRIBE, with "$share/…"
	qos               packets.QoS
	noLocal           bool
	ownRetained       bool // despite noLocal, it gets the retained messages of its own client
	retainAsPublished bool
	retainHandling    byte
	shared            bool
	ended             bool // it has ended, and was not replaced; guarded by s.mu
	retainedPending   bool // see retained_resume.go; guarded by s.mu
	// subscriptionExtras is nil unless the subscription is shared, or has an identifier or a
	// cursor.
	*subscriptionExtras
	// retainedDedup is nil unless the subscription is new, and gets retained messages.
	retainedDedup atomic.Pointer[retain.Dedup]
	// watermarks is nil unless the session is persistent, and the broker is a node of a cluster.
	watermarks *dedup.Watermarks
}

// subscriptionExtras has the fields that most subscriptions do not need.
type subscriptionExtras struct {
	identifiers []uint32
	groupFilter string       // the filter of a shared subscription without "$share/…"
	position    *core.Cursor // see deliver_stream.go; guarded by s.mu

	place sharing.Place[*Subscription] // in its group, if it is shared
}

// newSubscription returns a subscription with a valid filter, and Subscription Identifiers.
func newSubscription(filter string, qos packets.QoS, ids []uint32) *Subscription {
	share, shared, _ := topics.ParseShare(filter)
	sub := &Subscription{filter: filter, qos: qos, shared: shared}
	// A reader may get its cursor later, when other goroutines know the subscription.
	if shared || len(ids) > 0 || mayHaveCursor(filter) {
		sub.subscriptionExtras = &subscriptionExtras{identifiers: ids, groupFilter: share.Filter}
	}
	return sub
}

// match returns the filter without "$share/…".
func (sub *Subscription) match() string {
	if sub.shared {
		return sub.groupFilter
	}
	return sub.filter
}

// ids returns the Subscription Identifier, if there is one.
func (sub *Subscription) ids() []uint32 {
	if sub.subscriptionExtras == nil {
		return nil
	}
	return sub.identifiers
}

// Key implements sorted.Keyed.
func (sub *Subscription) Key() string { return sub.filter }

// Filter returns the TopicFilter as in SUBSCRIBE, with "$share/…".
func (sub *Subscription) Filter() string { return sub.filter }

func (*Subscription) isTarget() {}

// connected reports whether the subscriber can receive messages now.
func (sub *Subscription) connected() bool { return sub.local != nil || sub.s.online.Load() }

func (sub *Subscription) owner() string {
	if sub.s != nil {
		return sub.s.clientID
	}
	return ""
}

// parseSubscription checks a subscription against the specification and the broker's
// Capabilities. Those are for clients, so the system sessions may have any filter.
func (b *Broker) parseSubscription(clientID string, p *packets.Subscription, ids []uint32,
) (*Subscription, error) {
	refuse := func(code packets.ReasonCode, problem, clause string) error {
		return &packets.Error{
			Code: code, Packet: packets.TypeSubscribe, Field: "Topic Filter",
			Problem: problem, Clause: clause,
		}
	}
	if err := topics.ValidateFilter(p.TopicFilter); err != nil {
		wrong := new(topics.Error)
		errors.As(err, &wrong) // ValidateFilter returns no other type
		return nil, refuse(packets.TopicFilterInvalid, wrong.Problem, wrong.Clause)
	}
	sub := newSubscription(p.TopicFilter, min(p.QoS, b.caps.HighestQoS()), ids)
	sub.noLocal, sub.retainAsPublished = p.NoLocal, p.RetainAsPublished
	sub.retainHandling = p.RetainHandling
	if naming.IsReserved(clientID) {
		return sub, nil
	}
	if sub.shared && b.caps.NoSharedSubscriptions {
		return nil, refuse(packets.SharedSubscriptionsNotSupported,
			"this server has no shared subscriptions", "")
	}
	if b.caps.NoWildcardSubscriptions && topics.HasWildcard(sub.match()) {
		return nil, refuse(packets.WildcardSubscriptionsNotSupported,
			"this server takes no wildcards", "")
	}
	return sub, nil
}

// decision is what the Authorizer has said about a new subscription.
type decision struct {
	access.Restriction
	asked bool
	epoch uint32 // the Epoch before it was asked
}

// subscribe adds a subscription to the session and the index. It replaces an earlier one with the
// same filter [MQTT-3.8.4-3]. Unless d is still valid, the session has to be checked again.
func (s *Session) subscribe(sub *Subscription, d decision) (isNew bool, err error) {
	s.lock()
	defer s.unlock()
	if !s.phase.Lives() {
		return false, errConnClosed
	}
	s.takeMissed()
	old := s.subs.Get(sub.filter)
	// What the client has subscribed to before stays, even if the limit is lower now.
	if old == nil && s.conn != nil && s.system == nil && s.subs.Len() >= s.limits.Subscriptions {
		return false, &errs.Error{
			ReasonCode: packets.QuotaExceeded,
			Reason:     "the session has as many subscriptions as the server allows",
		}
	}
	if old == nil && s.lacksMemoryForSubscription(sub.filter) {
		return false, errOnlyReserve
	}
	if old == nil && s.conn != nil && s.conn.local == nil && s.expiry > 0 &&
		s.b.isStoreFarOverLimit(s.clientID) {
		return false, errStoreFull
	}
	if old == nil && !s.takeSubscription() {
		return false, errTooManySubscriptions
	}
	if old != nil {
		s.setRight(old, access.Restriction{}) // a suspended member returns to its group
		if s.phase != PhaseRestoring {        // otherwise sub is the stored one
			sub.retainedPending = old.retainedPending
		}
	}
	sub.setCursor(cmp.Or(sub.cursor(), old.cursor()))
	s.subs.Put(sub)
	if sub.cursor() != nil {
		s.listReaders()
	}
	s.restrictions = s.restrictions.With(sub.filter, d.Restriction)
	s.several.Store(s.subs.Len() > 1)
	switch {
	case s.conn != nil && sub.getsRetained(old == nil):
		sub.retainedDedup.Store(new(retain.Dedup))
	case old != nil:
		sub.retainedDedup.Store(old.retainedDedup.Load()) // its retained messages are still sent
	}
	s.setWatermarks(sub, old)
	s.b.addSubscription(sub, old)
	if old == nil && sub.shared {
		s.shares++
	}
	if sub.shared && d.IsSuspension() {
		s.updateMember(sub)
	}
	if old != nil && d.HasRules() {
		s.setGate() // the earlier subscription may have allowed more
	}
	if s.b.access.HasAuthorizer() && (!d.asked || d.epoch != s.b.access.Epoch().Now()) {
		s.outdateRights()
	}
	if sub.shared && sub.qos > 0 {
		s.storeForGroups()
	}
	s.logSubscription(sub)
	s.reviewProtection()
	s.bridge().applySetting(sub.filter, true)
	return old == nil, nil
}

// addSubscription adds a subscription to the index and announces it to the other nodes.
// Announcements are in the order of the calls.
func (b *Broker) addSubscription(sub, old *Subscription) {
	switch {
	case sub.shared:
		b.join(sub, old)
	case sub.isInAbsent():
		b.sessions.addAbsent(sub)
	case old != nil:
		b.index.Replace(sub.match(), old, sub)
	default:
		b.index.AddOwned(sub.filter, sub)
	}
	if old == nil {
		b.countSubscription(sub, 1)
	}
}

func (b *Broker) removeSubscription(sub *Subscription) {
	switch {
	case sub.shared:
		b.leave(sub)
	case sub.isInAbsent():
		b.sessions.absent.Remove(sub.filter, sub.s.clientID)
	default:
		b.index.Remove(sub.match(), sub)
	}
	b.countSubscription(sub, -1)
}

func (sub *Subscription) isInAbsent() bool {
	return !sub.shared && sub.s != nil && sub.s.inAbsent.Load()
}

// countSubscription counts one more subscription, or one less.
func (b *Broker) countSubscription(sub *Subscription, n int) {
	b.sys.Watch(sub.match(), int64(n))
	if sub.shared && sub.isOwn() {
		b.countOwnMember(sub.filter, n) // its route precedes that of the group
	}
	if sub.isInAbsent() {
		n = 0 // Sessions.absent has it
	}
	b.filters.Add(sub.filter, n)
	b.cluster.countRoute(sub.filter, n)
}

// grant returns the part of Session.grantOf that needs no lock.
func (sub *Subscription) grant() access.Grant {
	g := access.Grant{Filter: sub.filter}
	if sub.noLocal {
		g.NoLocal = sub.owner()
		if sub.s != nil && sub.s.bridge() != nil {
			g.NoLocal = sub.s.bridge().publisher
		}
	}
	return g
}

// excludes reports whether No Local keeps the messages of a publisher from the subscription.
func (sub *Subscription) excludes(publisher string) bool {
	return sub.noLocal && sub.grant().Excludes(publisher)
}

// unsubscribe ends a subscription and returns it, or nil if there was none.
func (s *Session) unsubscribe(filter string) *Subscription {
	s.lock()
	defer s.unlock()
	sub := s.subs.Get(filter)
	if sub == nil || !s.endSubscription(sub) {
		return nil
	}
	return sub
}

// endSubscription ends an existing subscription. The caller holds s.mu.
func (s *Session) endSubscription(sub *Subscription) bool {
	if !s.phase.Lives() {
		return false
	}
	s.takeMissed()
	s.restrictions = s.restrictions.With(sub.filter, access.Restriction{})
	s.subs.Delete(sub.filter)
	sub.ended = true
	if sub.cursor() != nil {
		s.listReaders()
	}
	s.charge.AddSubscriptions(-1)
	if sub.shared {
		s.shares--
	}
	if s.durable {
		s.b.journal.Unsubscribed(s, sub.filter)
	}
	s.b.removeSubscription(sub)
	s.reviewProtection()
	s.bridge().applySetting(sub.filter, false)
	return true
}

package engine

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// A message for which a queue of SetRefusing has no space is refused by the node of its publisher,
// before any subscriber gets it, as with a full disk. That node knows the full queues of the others
// from node/fullqueues.go, and the tenants' counts from limits.Tenants. Both come a little late, so
// a queue still takes what was accepted meanwhile. It also takes wills and events, which cannot be
// refused. So such a queue has no limit at which it drops.
//
// Package backpressure decides. The publisher's node needs a report about a shared group from each
// node with members. In a sticky group, only the active member counts, if there is one.

var (
	errQueueFull = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "a queue of the server has no space for the message; publish again later",
	}
	errTenantFull = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "as many messages wait in the server as your tenant may have; publish again later",
	}
)

// refusing returns nil unless the session is the broker's own, or protected. The caller holds s.mu.
func (s *Session) refusing() *backpressure.Limit {
	if s.system != nil {
		return s.system.limit()
	}
	if p := s.readExtras().protected; p != nil {
		return &p.Limit
	}
	return nil
}

// fill describes the queue for package backpressure. The caller holds s.mu.
func (s *Session) fill() backpressure.Fill {
	return backpressure.Fill{
		Size: s.queueSize(), Most: limits.Size(s.queueLimit()), QueuedBytes: s.limits.QueuedBytes,
	}
}

// reviewRoom decides whether a queue that may refuse is full. The caller holds s.mu.
func (s *Session) reviewRoom() {
	if s.system != nil {
		s.noteRoom(s.system.resize())
	} else {
		s.noteRoom(s.extras.protected.Resize(s.fill()))
	}
}

// noteRoom tells the publishers of a change. A member that has space again gets what offline
// members have taken in its place. The caller holds s.mu.
func (s *Session) noteRoom(change backpressure.Change) {
	s.b.system.full.Note(change)
	if change != backpressure.Unchanged && change != backpressure.Filled && s.b.cluster == nil {
		s.b.waiting.Recheck() // in a cluster, FullQueues does that
	}
	if change != backpressure.Drained || s.conn == nil {
		return
	}
	for sub := range s.subs.Shared() {
		s.b.waker.Add(sub.filter)
	}
}

// isRefusing reports whether the queue is full, and refuses messages. The caller holds s.mu.
func (s *Session) isRefusing() bool { return s.refusing().IsFull() }

// dropsUnrefusable reports whether the full queue drops a message that was published with QoS 0,
// and has got a higher QoS since. Nothing else would stop its publisher. The caller holds s.mu.
func (s *Session) dropsUnrefusable(r *Routed) bool {
	return r.packet.QoS == 0 && s.refusing().Room() == backpressure.NoSpace
}

// stillRefuses is isRefusing after expired messages have made space, or the store has got more. No
// new message would notice that, since none arrives. The caller holds s.mu.
func (s *Session) stillRefuses() bool {
	if !s.isRefusing() {
		return false
	}
	s.expireDue()
	s.reviewRoom()
	return s.isRefusing()
}

// ReviewRoom lets a queue that refuses publishers find out whether it has space again, as it would
// for the next message. It leaves any other queue as it is.
func (s *Session) ReviewRoom() { s.Visit(func() { s.stillRefuses() }) }

// queueOf describes a subscription of the session for package backpressure. The caller holds s.mu.
func (s *Session) queueOf(sub *Subscription) backpressure.FullQueue {
	q := backpressure.FullQueue{ClientID: s.clientID, Grant: s.grantOf(sub)}
	if sub.qos > 0 && s.stillRefuses() {
		q.Room = s.refusing().Room()
	}
	return q
}

// queue is queueOf for any subscription, and for a caller that holds no lock.
func (sub *Subscription) queue() (q backpressure.FullQueue) {
	if sub.s == nil {
		return backpressure.FullQueue{Grant: sub.grant()}
	}
	sub.s.Visit(func() { q = sub.s.queueOf(sub) }) // a session that refuses never sleeps
	return q
}

// isFullConsumer reports whether the session is that of a protected client, and full. Like a
// handler, the client may have to publish before it acknowledges, so it may use the reserves. s may
// be nil.
func (s *Session) isFullConsumer() bool {
	if s == nil || s.system != nil {
		return false
	}
	s.lock()
	defer s.unlock()
	return s.isRefusing()
}

// fullQueueFor returns the ClientID of a full queue that refuses the routed message, or "".
func (b *Broker) fullQueueFor(batch *Batch, byHandler bool) string {
	if !b.system.full.Any() {
		return ""
	}
	return b.findFullQueue(batch, byHandler)
}

func (b *Broker) findFullQueue(batch *Batch, byHandler bool) string {
	r := &batch.routed
	if r.QoS() == 0 || r.packet.QoS == 0 {
		return ""
	}
	m := backpressure.Message{GrantedMessage: r.forRights()}
	m.UsesReserve = byHandler || r.from.isFullConsumer()
	elsewhere := b.system.full.Elsewhere()
	if clientID := elsewhere.Refuser(m); clientID != "" {
		return clientID
	}
	groups := elsewhere.GroupsFor(m.Topic)
	batch.match()
	for _, t := range batch.matches {
		switch t := t.(type) {
		case *Subscription:
			if q := t.queue(); q.Refuses(m) {
				return q.ClientID
			}
		case *Group:
			groups = append(groups, t.name)
		}
	}
	for _, name := range groups {
		if clientID := b.askGroup(name, m).Full; clientID != "" {
			return clientID
		}
	}
	return ""
}

// askGroup asks the members of a group on all nodes whether they have space for a
// message.
func (b *Broker) askGroup(group string, m backpressure.Message) backpressure.Answer {
	here := backpressure.AnswerOf(b.groups.Get(group).queues(), m)
	if b.cluster == nil {
		return here
	}
	switch active := b.cluster.ActiveNode(group); {
	case active != "" && active != b.cluster.Name():
		there, _ := b.system.full.Elsewhere().AnswerOf(group, active, m)
		return there
	case active != "" || here.HasRoom:
		return here
	}
	return here.And(b.askGroupElsewhere(group, m))
}

// askGroupElsewhere is askGroup for the other nodes. One with members and without a report has
// space.
func (b *Broker) askGroupElsewhere(group string, m backpressure.Message) backpressure.Answer {
	if b.cluster == nil {
		return backpressure.Answer{}
	}
	reports := b.system.full.Elsewhere()
	for rt := range b.cluster.State().Group(group) {
		_, reported := reports.AnswerOf(group, rt.Node, m)
		if rt.Node != b.cluster.Name() && rt.Members.AnyFor(1) && !reported {
			return backpressure.Answer{HasRoom: true}
		}
	}
	return reports.AnswerOfAll(group, m)
}

// queues returns the members on this node that may get the next message. g may be nil.
func (g *Group) queues() iter.Seq[backpressure.FullQueue] {
	return func(yield func(backpressure.FullQueue) bool) {
		if g == nil {
			return
		}
		ask := func(m *Subscription) bool {
			return m.qos == 0 && !m.connected() || yield(m.queue())
		}
		if active := g.members.Active(); active != nil {
			ask(active)
		} else {
			g.members.Each()(ask)
		}
	}
}

// describeFull returns the subscriptions that are not shared, and the groups, for which the session
// refuses messages.
func (s *Session) describeFull() (list []backpressure.FullQueue, groups []string) {
	s.lock()
	defer s.unlock()
	for sub := range s.subs.All() {
		switch q := s.queueOf(sub); {
		case !q.Refuses(backpressure.Message{}):
		case sub.shared:
			groups = append(groups, sub.filter)
		default:
			list = append(list, q)
		}
	}
	return list, groups
}

// FullQueues returns the report of this node, always in the same order. It also has the groups with
// a full member on another node, because the members here may be unable to take its messages.
//
// The publishers that wait on this node learn of free space only now. They would otherwise fill the
// queue again before any report shows the space, and those on other nodes would never get a turn.
func (b *Broker) FullQueues() (list []backpressure.FullQueue) {
	defer b.waiting.Recheck()
	groups := b.system.full.Elsewhere().FullGroups()
	for _, s := range slices.Concat(b.system.all(), b.system.allProtected()) {
		queues, shared := s.describeFull()
		list = append(list, queues...)
		groups = append(groups, shared...)
	}
	slices.SortStableFunc(list, func(x, y backpressure.FullQueue) int {
		return strings.Compare(x.ClientID, y.ClientID)
	})
	slices.Sort(groups)
	for _, name := range slices.Compact(groups) {
		list = append(list, backpressure.Describe(b.groups.Get(name).queues())...)
	}
	return list
}

// FullQueuesChanged returns a channel that has an element when a queue has become full, or has
// space again.
func (b *Broker) FullQueuesChanged() chan struct{} { return b.system.full.Changed() }

// SetFullElsewhere tells the broker the reports of all other nodes. now may be nil.
func (b *Broker) SetFullElsewhere(now *backpressure.Reports) {
	for _, group := range b.system.full.SetElsewhere(now) {
		b.waker.Add(group) // as noteRoom does
	}
	b.waiting.Recheck()
}

// checkSystemQueues refuses a message of the application or of a bridge if a queue or its tenant is
// full. A bridge or a handler is not refused for one tenant, because the messages of the others
// would wait.
func (b *Broker) checkSystemQueues(batch *Batch, byHandler bool) *localRefusal {
	r := &batch.routed
	if clientID := b.fullQueueFor(batch, byHandler); clientID != "" {
		return &localRefusal{
			err: errQueueFull, drop: metrics.DropBacklogFull,
			waitsFor: limits.CauseOfQueue(clientID),
		}
	}
	if r.QoS() == 0 || byHandler || strings.HasPrefix(r.publisher, naming.BridgePrefix) {
		return nil
	}
	a := b.accountOfTopic(r.packet.TopicName)
	if a == nil || !a.RefusesPublishers() {
		return nil
	}
	return &localRefusal{
		err: &errs.Error{
			ReasonCode: errTenantFull.ReasonCode,
			Reason: fmt.Sprintf("the tenant %q is at its limit of queued bytes; publish again later",
				a.Tenant()),
		},
		drop: metrics.DropBacklogFull, waitsFor: limits.CauseOfAccount(a), tenant: a,
	}
}

// accountOfTopic returns the account of the tenant of a topic, or nil if it has none.
func (b *Broker) accountOfTopic(topic string) *limits.Account {
	tenant, _ := naming.SplitTenant(topic)
	if tenant == "" {
		return nil
	}
	return b.totals.Find(tenant)
}

// IsFarOverLimit reports whether the tenant of a topic has twice its limit waiting. A message that
// cannot be refused is dropped then, so that the tenant cannot fill the queues with such messages.
func (b *Broker) IsFarOverLimit(topic string) bool {
	a := b.accountOfTopic(topic)
	return a != nil && a.IsFarOver()
}

// DropAtTenantLimit reports a message that was dropped because of IsFarOverLimit.
func (b *Broker) DropAtTenantLimit(clientID, topic string, qos packets.QoS) {
	tenant, _ := naming.SplitTenant(topic)
	why := limits.Cause{Limit: limits.CauseTenant, Whose: tenant}
	b.drops.DropFor(why, qos > 0, metrics.DroppedEvent{
		ClientID: clientID, TopicName: topic, QoS: qos, Reason: metrics.DropBrokerFull,
	})
}

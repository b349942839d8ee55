package engine

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A message for which a queue of SetRefusing has no room is refused by the node of its publisher,
// before any subscriber gets it, as with a full disk. That node knows the full queues of the others
// from node/fullqueues.go, and the tenants' counts from package tenancy. Both come a little late,
// so a queue still takes what was accepted meanwhile; see minHeadroom.
//
// A shared group refuses a message only if the queues of all its members do. So a node reports a
// group when none of its own members has room, and the publisher's node needs such a report from
// each node with members. In a sticky group, only the active member counts, if there is one.

var (
	errQueueFull = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "a queue of the server has no room for the message; publish again later",
	}
	errTenantFull = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "as many messages wait in the server as your tenant may have; publish again later",
	}
)

// refusingQueue is the state of a queue that may refuse messages. It is guarded by the session's
// lock.
type refusingQueue struct {
	// limits are those that the queue applies. They are higher than Session.limits by what must not
	// be dropped.
	limits     core.Limits
	full       bool // it refuses messages
	hasReserve bool // see FullQueue
}

// refusing returns nil unless the session is the broker's own, or protected. The caller holds s.mu.
func (s *Session) refusing() *refusingQueue {
	if s.own != nil {
		return &s.own.refusingQueue
	}
	if p := s.readExtras().protected; p != nil {
		return &p.refusingQueue
	}
	return nil
}

// refuseAt gives the queue its headroom above a size. If mayRefuse is set, the queue is full from
// that size on. The caller holds s.mu.
func (s *Session) refuseAt(room quota.Size, mayRefuse bool) {
	q := s.refusing()
	q.limits.QueuedMessages = plusCapped(room.Len, math.MaxInt)
	q.limits.QueuedBytes = plusCapped(room.Bytes, s.headroom())
	hasReserve := s.queue.Bytes() < plusCapped(room.Bytes, s.handlerReserve())
	if q.full && hasReserve != q.hasReserve {
		syncx.Notify(s.b.own.changed)
	}
	q.hasReserve = hasReserve
	if q.full { // publishers would otherwise be refused and admitted with each message
		room = room.Minus(quota.Size{Len: room.Len / 10, Bytes: room.Bytes / 10})
	}
	s.setFull(mayRefuse && s.queueSize().Reaches(room))
}

func (s *Session) setFull(full bool) {
	q := s.refusing()
	if q.full == full {
		return
	}
	q.full = full
	if full {
		s.b.own.full.Add(1)
	} else {
		s.b.own.full.Add(-1)
		s.wakeOwnGroups()
	}
	syncx.Notify(s.b.own.changed)
}

// wakeOwnGroups lets a member that has room again get what absent members have taken in its place.
// The caller holds s.mu.
func (s *Session) wakeOwnGroups() {
	for sub := range s.subs.All() {
		if sub.shared && s.conn != nil {
			s.b.waker.Add(sub.filter)
		}
	}
}

// isRefusing reports whether the queue is full, and refuses messages. The caller holds s.mu.
func (s *Session) isRefusing() bool {
	q := s.refusing()
	return q != nil && q.full
}

// stillRefuses is isRefusing after expired messages have made room. No new message would remove
// them, since none arrives. The caller holds s.mu.
func (s *Session) stillRefuses() bool {
	if s.isRefusing() && s.phase == PhaseOwned && !s.isAboutToMove() {
		s.queue.ExpireDue(s.b.Nano())
	}
	return s.isRefusing()
}

// isFullFor reports whether the queue refuses a message for one of its subscriptions.
func (s *Session) isFullFor(sub *Subscription, useReserve bool) bool {
	s.mu.Lock() // a session that refuses never sleeps
	defer s.mu.Unlock()
	if !s.stillRefuses() || s.isSuspended(sub.filter) {
		return false
	}
	return !useReserve || !s.refusing().hasReserve
}

// isFullConsumer reports whether the session is that of a protected client, and full. Like a
// handler, the client may have to publish before it acknowledges, so it may use the reserves. s may
// be nil.
func (s *Session) isFullConsumer() bool {
	if s == nil || s.own != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isRefusing()
}

// fullQueueFor returns the ClientID of a full queue that refuses the routed message, or "".
func (b *Broker) fullQueueFor(batch *Batch, byHandler bool) string {
	if b.own.full.Load() == 0 {
		return ""
	}
	return b.findFullQueue(batch, byHandler)
}

func (b *Broker) findFullQueue(batch *Batch, byHandler bool) string {
	r := &batch.routed
	if r.QoS() == 0 || r.packet.QoS == 0 {
		return ""
	}
	useReserve := byHandler || r.from.isFullConsumer()
	// A bridge does not get its own messages. It could not empty its queue if they were refused.
	refuses := func(clientID string) bool {
		bridge, _, _ := strings.Cut(clientID, "@")
		return clientID != "" && !(isReserved(clientID) && bridge == r.publisher)
	}
	var groups []string
	if e := b.own.elsewhere.Load(); e != nil {
		for _, q := range e.queues.AppendMatches(nil, r.packet.TopicName) {
			if !(useReserve && q.HasReserve) && refuses(q.ClientID) {
				return q.ClientID
			}
		}
		groups = e.groupNames.AppendMatches(nil, r.packet.TopicName)
	}
	batch.match()
	for _, t := range batch.matches {
		switch t := t.(type) {
		case *Subscription:
			s := t.s
			queues := s != nil && t.qos > 0 && !t.excludes(r)
			if queues && s.isFullFor(t, useReserve) && refuses(s.clientID) {
				return s.clientID
			}
		case *Group:
			groups = append(groups, t.name)
		}
	}
	for _, name := range groups {
		if clientID := b.fullMemberOf(name, useReserve); refuses(clientID) {
			return clientID
		}
	}
	return ""
}

// fullMemberOf returns the ClientID of a member if a group refuses messages, and otherwise "".
func (b *Broker) fullMemberOf(group string, useReserve bool) string {
	here, hasRoom := b.groups.Get(group).fullMember(useReserve)
	if b.cluster == nil || !b.cluster.HasLevel(FullGroupsLevel) {
		return here
	}
	switch active := b.cluster.ActiveNode(group); {
	case active != "" && active != b.cluster.Name():
		return b.fullMemberOn(active, group, useReserve)
	case active != "" || hasRoom:
		return here
	}
	elsewhere, hasRoom := b.fullMemberElsewhere(group, useReserve)
	if hasRoom {
		return ""
	}
	return cmp.Or(here, elsewhere)
}

// fullMember reports whether a member on this node has room, or would drop. If none has, it returns
// the ClientID of one that refuses. g may be nil.
func (g *Group) fullMember(useReserve bool) (clientID string, hasRoom bool) {
	if g == nil {
		return "", false
	}
	g.mu.Lock()
	members := g.members
	if g.strategy == sharing.Sticky && len(g.online) > 0 {
		members = g.online[:1]
	}
	members = slices.Clone(members)
	g.mu.Unlock()
	for _, m := range members {
		switch {
		case m.qos == 0 && !m.connected(): // it gets nothing
		case m.qos == 0 || m.s == nil || !m.s.isFullFor(m, useReserve):
			return "", true
		default:
			clientID = m.s.clientID
		}
	}
	return clientID, false
}

// fullMemberOn returns the ClientID that another node has reported for a full group, or "".
func (b *Broker) fullMemberOn(node, group string, useReserve bool) string {
	e := b.own.elsewhere.Load()
	if e == nil {
		return ""
	}
	q := e.groups[group][node]
	if q == nil || useReserve && q.HasReserve {
		return ""
	}
	return q.ClientID
}

// fullMemberElsewhere is Group.fullMember for all other nodes.
func (b *Broker) fullMemberElsewhere(group string, useReserve bool,
) (clientID string, hasRoom bool) {
	if b.cluster == nil {
		return "", false
	}
	var reports map[string]*FullQueue
	if e := b.own.elsewhere.Load(); e != nil {
		reports = e.groups[group]
	}
	for rt := range b.cluster.State().Group(group) {
		if rt.Node != b.cluster.Name() && rt.Members.AnyFor(1) && reports[rt.Node] == nil {
			return "", true
		}
	}
	for _, q := range reports { // also that of a failed node, whose members are being restored
		if useReserve && q.HasReserve {
			return "", true
		}
		clientID = q.ClientID
	}
	return clientID, false
}

// FullGroupsLevel is the format level from which the nodes report groups. Before, a report has the
// filter without "$share/…", so a group refuses as soon as the members on one node do.
const FullGroupsLevel = 8

// FullQueue is a queue that refuses the messages which match its filters. With a filter "$share/…",
// it stands for all members that the group has on its node.
type FullQueue struct {
	ClientID string
	Filters  []string
	// HasReserve says that it still takes the messages of handlers; see own_queue_handlers.go.
	HasReserve bool
}

// describeFull returns the queue with the filters that are not shared, and the session's groups.
// There are none of both unless the queue is full.
func (s *Session) describeFull() (q FullQueue, groups []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stillRefuses() {
		return q, nil
	}
	q = FullQueue{ClientID: s.clientID, HasReserve: s.refusing().hasReserve}
	for sub := range s.subs.All() {
		switch {
		case sub.qos == 0 || s.isSuspended(sub.filter):
		case sub.shared:
			groups = append(groups, sub.filter)
		default:
			q.Filters = append(q.Filters, sub.filter)
		}
	}
	return q, groups
}

// FullQueues returns those of this node, always in the same order.
func (b *Broker) FullQueues() (list []FullQueue) {
	var groups []string
	for _, s := range slices.Concat(b.own.all(), b.own.allProtected()) {
		q, shared := s.describeFull()
		if len(q.Filters) > 0 {
			list = append(list, q)
		}
		groups = append(groups, shared...)
	}
	slices.SortFunc(list, func(x, y FullQueue) int {
		return strings.Compare(x.ClientID, y.ClientID)
	})
	slices.Sort(groups)
	for _, name := range slices.Compact(groups) {
		g := b.groups.Get(name)
		if clientID, _ := g.fullMember(false); clientID != "" {
			_, hasReserve := g.fullMember(true)
			list = append(list, FullQueue{clientID, []string{name}, hasReserve})
		}
	}
	return list
}

// FullQueuesChanged returns a channel that has an element when a queue has become full, or has room
// again.
func (b *Broker) FullQueuesChanged() chan struct{} { return b.own.changed }

// fullElsewhere has the full queues of the other nodes. It never changes.
type fullElsewhere struct {
	queues     *topics.Index[*FullQueue]        // without those of groups
	groups     map[string]map[string]*FullQueue // by group, by node
	groupNames *topics.Index[string]            // the keys of groups
}

func (e *fullElsewhere) add(node string, q *FullQueue) {
	for _, filter := range q.Filters {
		share, shared, _ := topics.ParseShare(filter)
		if !shared {
			e.queues.Add(filter, q)
			continue
		}
		if e.groups[filter] == nil {
			e.groups[filter] = make(map[string]*FullQueue)
			e.groupNames.Add(share.Filter, filter)
		}
		e.groups[filter][node] = q
	}
}

// SetFullElsewhere tells the broker the full queues of all other nodes.
func (b *Broker) SetFullElsewhere(byNode map[string][]FullQueue) {
	now := &fullElsewhere{
		queues: topics.NewIndex[*FullQueue](), groupNames: topics.NewIndex[string](),
		groups: make(map[string]map[string]*FullQueue),
	}
	var kept *fullElsewhere // nil if no queue is full
	for node, list := range byNode {
		for i := range list {
			now.add(node, &list[i])
			kept = now
		}
	}
	if kept != nil {
		b.own.full.Add(1)
	}
	before := b.own.elsewhere.Swap(kept)
	if before == nil {
		return
	}
	b.own.full.Add(-1)
	for group, nodes := range before.groups {
		if len(now.groups[group]) < len(nodes) {
			b.waker.Add(group) // as wakeOwnGroups does
		}
	}
}

// dropRefused reports a message that was refused because of a limit. Its publisher still has it.
func (b *Broker) dropRefused(publisher, topic string, qos packets.QoS, why cause) {
	b.dropFor(why, false, metrics.DroppedEvent{
		ClientID: publisher, TopicName: strings.Clone(topic), QoS: qos,
		Reason: metrics.DropBacklogFull,
	})
	b.counters.CountRefusal(metrics.DropBacklogFull)
}

// refuseForQueue answers a PUBLISH that the full queue of a session refuses.
func (c *Conn) refuseForQueue(batch *Batch, p *packets.Publish, clientID string) *connEnd {
	c.b.dropRefused(c.clientID, p.TopicName, p.QoS, cause{causeOwnQueue, clientID})
	return c.answerUnstored(batch, p, errQueueFull)
}

// refuseForTenant answers a PUBLISH of a tenant that has too much waiting.
func (c *Conn) refuseForTenant(batch *Batch, p *packets.Publish, a *quota.Account) *connEnd {
	a.TurnAway()
	c.b.dropRefused(c.clientID, p.TopicName, p.QoS, causeOf(a, true))
	return c.answerUnstored(batch, p, errTenantFull)
}

// checkOwnQueues returns an error if a message of the program or of a bridge is refused. A bridge
// or a handler is not refused for one tenant, because the messages of the others would wait.
func (b *Broker) checkOwnQueues(batch *Batch, byHandler bool) error {
	r := &batch.routed
	topic := r.packet.TopicName
	if clientID := b.fullQueueFor(batch, byHandler); clientID != "" {
		b.dropRefused(r.publisher, topic, r.QoS(), cause{causeOwnQueue, clientID})
		return errQueueFull
	}
	if r.QoS() == 0 || byHandler || strings.HasPrefix(r.publisher, BridgePrefix) {
		return nil
	}
	a := b.accountOfTopic(topic)
	if a == nil || !a.RefusesPublishers() {
		return nil
	}
	a.TurnAway()
	b.dropRefused(r.publisher, topic, r.QoS(), causeOf(a, true))
	return &errs.Error{
		ReasonCode: errTenantFull.ReasonCode,
		Reason: fmt.Sprintf("the tenant %q is at its limit of queued bytes; publish again later",
			a.Tenant()),
	}
}

// accountOfTopic returns the account of the tenant of a topic, or nil if it has none.
func (b *Broker) accountOfTopic(topic string) *quota.Account {
	tenant, _ := tenancy.Split(topic)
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
	tenant, _ := tenancy.Split(topic)
	b.dropFor(cause{causeTenant, tenant}, qos > 0, metrics.DroppedEvent{
		ClientID: clientID, TopicName: topic, QoS: qos, Reason: metrics.DropBrokerFull,
	})
}

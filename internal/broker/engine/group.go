package engine

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// Group is a shared subscription and its members on this node. Any goroutine that routes a message
// uses it. mu guards the fields below it, and is taken after a session's lock, never before it.
type Group struct {
	name     string // "$share/name/filter"
	filter   string
	waker    *syncx.SetBatcher[string]
	strategy sharing.Strategy
	isOwn    bool // the last result of isOwnGroup; only checkOwnGroups uses it

	mu      sync.Mutex
	members []*Subscription // all, in no order
	// connected members; the first one stays first while it is connected
	online []*Subscription
	period uint64 // see fsm.Members.Period
	// number of disconnected members with QoS 1 or 2, which queue messages
	offlineQueuing int
	stalled        int // number of connected members that have stalled; see group_balance.go
	turn           uint64
	// keeps is set if disconnected members have messages that no connected one can get.
	keeps bool
}

func (*Group) isTarget() {}

// Groups has the shared groups of this node.
type Groups struct {
	mu      sync.Mutex
	byName  map[string]*Group
	own     map[string]int            // how many members belong to the program or a bridge
	changed *syncx.SetBatcher[string] // for checkOwnGroups
	// silent is the last result of findSilentMembers, which is never changed.
	silent atomic.Pointer[map[stickyMember]silence]
}

func (g *Groups) init() {
	g.byName = make(map[string]*Group)
	g.own = make(map[string]int)
	g.changed = syncx.NewSetBatcher[string]()
}

// Get returns the group "$share/name/filter", or nil if it has no member on this node.
func (g *Groups) Get(name string) *Group {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.byName[name]
}

// join adds a member to its group. If the session had subscribed before, the new subscription
// takes the place of the old one.
func (b *Broker) join(sub *Subscription, old *Subscription) {
	b.groups.mu.Lock()
	defer b.groups.mu.Unlock()
	g := b.groups.byName[sub.filter]
	if g == nil {
		g = &Group{
			name: sub.filter, filter: sub.match(), waker: b.waker,
			strategy: b.StrategyOf(sub.filter),
		}
		b.groups.byName[sub.filter] = g
		b.index.Add(g.filter, g)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	b.own.full.RenewReport()
	if old != nil && old.place.member != 0 {
		g.replace(old, sub)
		return
	}
	g.add(sub)
}

// leave removes a member.
func (b *Broker) leave(sub *Subscription) {
	b.groups.mu.Lock()
	defer b.groups.mu.Unlock()
	g := b.groups.byName[sub.filter]
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.remove(sub)
	b.own.full.RenewReport()
	if len(g.members) == 0 {
		delete(b.groups.byName, g.name)
		b.index.Remove(g.filter, g)
	}
}

// groupPosition is the position of a subscription in its group. The zero value means that it is not
// in it. It is guarded by the group's lock.
type groupPosition struct {
	member  int // position in members, plus 1
	online  int // position in online, plus 1; 0 for a disconnected member
	stalled bool
	leaving bool // see subscribe_replace.go
}

// add adds a member. The caller holds g.mu.
func (g *Group) add(sub *Subscription) {
	g.members = append(g.members, sub)
	sub.place = groupPosition{member: len(g.members)}
	if sub.qos > 0 {
		g.offlineQueuing++
	}
	g.refresh(sub)
}

// replace replaces the subscription old by sub. The caller holds g.mu.
func (g *Group) replace(old, sub *Subscription) {
	g.setOnline(old, true) // so that offlineQueuing does not count old, whose QoS may differ
	sub.place = old.place
	old.place = groupPosition{}
	g.members[sub.place.member-1] = sub
	g.online[sub.place.online-1] = sub
	g.refresh(sub)
}

// remove removes a member, if sub is one. The caller holds g.mu.
func (g *Group) remove(sub *Subscription) {
	if sub.place.member == 0 {
		return
	}
	g.setStalled(sub, false)
	g.setOnline(sub, false)
	if sub.qos > 0 {
		g.offlineQueuing--
	}
	last := g.members[len(g.members)-1]
	g.members[sub.place.member-1] = last
	last.place.member = sub.place.member
	g.members = shorten(g.members)
	sub.place = groupPosition{}
}

// refresh updates whether a member is connected, and whether it has stalled. The caller holds g.mu.
func (g *Group) refresh(sub *Subscription) {
	if sub.place.member != 0 {
		online := sub.connected()
		g.setOnline(sub, online)
		mayStall := online && g.strategy.Balances() && sub.qos > 0 && sub.s != nil
		g.setStalled(sub, mayStall && sub.s.stalled.Load())
	}
}

// setStalled records whether a member has stalled. The caller holds g.mu.
func (g *Group) setStalled(sub *Subscription, stalled bool) {
	switch {
	case stalled == sub.place.stalled:
	case stalled:
		g.stalled++
	default:
		g.stalled--
		g.waker.Add(g.name)
	}
	sub.place.stalled = stalled
}

// setOnline records whether a member is connected. The caller holds g.mu.
func (g *Group) setOnline(sub *Subscription, online bool) {
	if online == (sub.place.online != 0) {
		return
	}
	queuing := 0
	if sub.qos > 0 {
		queuing = 1
	}
	if online {
		g.online = append(g.online, sub)
		sub.place.online = len(g.online)
		g.offlineQueuing -= queuing
		if sub.place.online == 1 {
			g.beginPeriod()
		}
		if len(g.online) == g.stalled+1 || g.keeps {
			g.waker.Add(g.name)
		}
		return
	}
	at := sub.place.online - 1
	g.removeOnline(at)
	sub.place.online = 0
	g.offlineQueuing += queuing
	if at == 0 {
		g.beginPeriod()
	}
}

// removeOnline removes an element of g.online. A sticky group keeps the order of the others, so
// that each standby gets its turn. The caller holds g.mu.
func (g *Group) removeOnline(at int) {
	if g.strategy == sharing.Sticky {
		g.online = slices.Delete(g.online, at, at+1)
		for _, m := range g.online[at:] {
			m.place.online--
		}
		return
	}
	last := g.online[len(g.online)-1]
	g.online[at] = last
	last.place.online = at + 1
	g.online = shorten(g.online)
}

// beginPeriod records that the first connected member has changed. The caller holds g.mu.
func (g *Group) beginPeriod() {
	g.period = 0
	if g.strategy == sharing.Sticky && len(g.online) > 0 {
		g.period = max(rand.Uint64(), 1) // a counter would repeat itself after a restart
	}
}

// shorten removes the last element.
func shorten(list []*Subscription) []*Subscription {
	last := len(list) - 1
	list[last] = nil
	return list[:last]
}

// refreshMember updates whether a member's session is connected.
func (b *Broker) refreshMember(sub *Subscription) {
	if g := b.groups.Get(sub.filter); g != nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		before := len(g.online)
		g.refresh(sub)
		if len(g.online) != before {
			b.own.full.RenewReport()
		}
	}
}

// Count counts the group's members on this node. A nil group has none. A member that has stalled
// counts as one that only queues messages.
func (g *Group) Count() (m fsm.Members) {
	if g == nil {
		return m
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return fsm.Members{
		All: len(g.members), Online: len(g.online) - g.stalled,
		Queuing: g.offlineQueuing + g.stalled, Period: g.period,
	}
}

// HasStalled reports whether a member on this node has stalled. A nil group has none.
func (g *Group) HasStalled() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.stalled > 0
}

// hasOnlineBesides reports whether a member is connected that is not in the list.
func (g *Group) hasOnlineBesides(list []*Subscription) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	others := len(g.online)
	for _, m := range list {
		if m.place.online != 0 {
			others--
		}
	}
	return others > 0
}

// allMembers returns a copy of the members, because their sessions' locks come before g.mu.
func (g *Group) allMembers() []*Subscription {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.members)
}

// DeliverShared delivers the message to exactly one member [MQTT-4.8.2-4], and reports whether one
// has taken it. If not, Batch.MemberMoving reports whether there is a member whose session is
// moving to another node.
func (b *Broker) DeliverShared(batch *Batch, g *Group) bool {
	batch.memberMoving = false
	batch.metRefusing = false
	batch.dropReason = ""
	batch.dropCause = health.Cause{}
	batch.fullMembers = nil
	c := sharing.Chooser{Strategy: g.strategy, Publisher: batch.routed.publisher}
	first := g.pick(c)
	if first == nil {
		return false
	}
	if b.deliverMember(batch, first, g) || b.waitsFor(batch, first, g) {
		return true
	}
	others := g.others(c, first)
	unsuitable := first.connected() && (batch.dropReason == metrics.DropTooLarge ||
		b.hasAuthorizer() && g.Denies(batch.routed.packet.TopicName))
	for i, m := range others {
		if unsuitable && !m.connected() && b.asksOtherNodesFirst(batch, g) {
			return false
		}
		if !b.deliver(batch, m, m.qos, m.retainAsPublished, m.ids(), g.name) {
			continue
		}
		// If all connected members have refused the message, a redelivery would bring it straight
		// back.
		switch {
		case g.hasOnlineBesides(append(others[:i+1], first)):
			b.redeliverIfOffline(batch, m, g)
		case unsuitable:
			g.keepFor(m)
		case b.cluster != nil:
			b.redeliverIfOffline(batch, m, g)
		}
		return true
	}
	return b.deliverToFull(batch, g, slices.Insert(others, 0, first))
}

// waitsFor gives the message to a member whose queue is full, and slows the publisher down, if the
// strategy promises that member. It returns false if the queue takes no more even so. Another
// member then gets the message, which is better than a drop.
func (b *Broker) waitsFor(batch *Batch, m *Subscription, g *Group) bool {
	isActive := g.strategy == sharing.Sticky && m.connected()
	if isActive && batch.metRefusing && !batch.routed.groupsOnly {
		// The message was accepted before its publisher's node knew that the group refuses.
		batch.useHeadroom = true
		defer func() { batch.useHeadroom = false }()
		return b.deliverMember(batch, m, g)
	}
	if !g.strategy.KeepsOrder() || batch.dropReason != metrics.DropQueueFull || !m.connected() ||
		batch.routed.QoS() == 0 || !b.limits.Load().WhenFull.waits() {
		return false
	}
	batch.allowOverfull = true
	defer func() { batch.allowOverfull = false }()
	return b.deliverMember(batch, m, g)
}

// asksOtherNodesFirst reports whether connected members on other nodes are asked before a
// disconnected one here takes a message.
func (b *Broker) asksOtherNodesFirst(batch *Batch, g *Group) bool {
	cl := b.cluster
	return cl != nil && !batch.routed.lastResort && cl.GroupOnline(g.name)
}

// keepFor lets a disconnected member keep the message that it has taken, until a member connects.
func (g *Group) keepFor(m *Subscription) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.keeps = g.keeps || m.place.online == 0
}

// Keeps reports whether disconnected members have messages that no connected one can get. A nil
// group has none.
func (g *Group) Keeps() bool {
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.keeps
}

// deliverMember delivers the message to one member.
func (b *Broker) deliverMember(batch *Batch, m *Subscription, g *Group) bool {
	if !b.deliver(batch, m, m.qos, m.retainAsPublished, m.ids(), g.name) {
		return false
	}
	b.redeliverIfOffline(batch, m, g)
	return true
}

// redeliverIfOffline redelivers the message that a member has just taken, if the member has
// disconnected since it was chosen, unless another member had no room for the message.
//
// A message that was redelivered before could come straight back: the node to which it goes may no
// longer have a connected member, and relays it to this one again. So the redelivery waits for
// RelayInterval, to let this node learn of that.
func (b *Broker) redeliverIfOffline(batch *Batch, m *Subscription, g *Group) {
	if batch.routed.lastResort {
		g.keepFor(m)
		return
	}
	if batch.dropReason != "" || m.connected() || batch.routed.QoS() == 0 || !b.othersOnline(g.name) {
		return
	}
	if !batch.routed.groupsOnly || b.cluster == nil {
		m.s.redeliverGroups()
		return
	}
	b.cluster.Spawn(func() {
		if b.cluster.Sleep(RelayInterval) {
			m.s.redeliverGroups()
		}
	})
}

// DropForGroup counts and reports that a message for a shared group was dropped, because no member
// is connected or queues messages of this QoS, or because their queues are full.
func (b *Broker) DropForGroup(batch *Batch) {
	reason := metrics.DropOffline
	if batch.dropReason != "" {
		reason = batch.dropReason
	}
	var why health.Cause
	if reason == metrics.DropBrokerFull || reason == metrics.DropQueueFull {
		why = batch.dropCause
		batch.MarkFullMembers()
	}
	b.dropFor(why, batch.routed.QoS() > 0, metrics.DroppedEvent{
		TopicName: strings.Clone(batch.routed.packet.TopicName), QoS: batch.routed.QoS(),
		Reason: reason,
	})
}

// wakeGroups redelivers the messages that wait for disconnected members, once their group has a
// connected member again (guarantee 7). It ignores names that are not those of groups on this node,
// and runs until the broker stops.
func (b *Broker) wakeGroups() {
	for b.waker.Wait(b.life) {
		for _, name := range b.waker.Take() {
			for _, s := range b.groups.Get(name).offlineSessions() {
				s.redeliverGroups()
			}
		}
	}
}

// offlineSessions returns the sessions of the disconnected members on this node. A nil group has
// none.
func (g *Group) offlineSessions() (list []*Session) {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.keeps = false // until the messages come back
	for _, m := range g.members {
		if m.place.online == 0 {
			list = append(list, m.s)
		}
	}
	return list
}

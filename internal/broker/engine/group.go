package engine

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// Group is a shared subscription and its members on this node. Any goroutine that routes a message
// uses it.
type Group struct {
	name    string // "$share/name/filter"
	filter  string
	isOwn   bool // the last result of isOwnGroup; only checkOwnGroups uses it
	members sharing.Members[*Subscription]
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
		g = &Group{name: sub.filter, filter: sub.match()}
		g.members.Init(b.StrategyOf(g.name), func() { b.waker.Add(g.name) })
		b.groups.byName[sub.filter] = g
		b.index.Add(g.filter, g)
	}
	g.members.Join(sub, placeOf(sub), placeOf(old), sub.asMember())
	b.system.full.RenewReport()
}

// leave removes a member.
func (b *Broker) leave(sub *Subscription) {
	b.groups.mu.Lock()
	defer b.groups.mu.Unlock()
	g := b.groups.byName[sub.filter]
	if g == nil {
		return
	}
	if g.members.Leave(placeOf(sub)) {
		delete(b.groups.byName, g.name)
		b.index.Remove(g.filter, g)
	}
	b.system.full.RenewReport()
}

// refreshMember updates whether a member is connected, and whether it has stalled. The caller holds
// the lock of its session.
func (b *Broker) refreshMember(sub *Subscription) {
	if g := b.groups.Get(sub.filter); g != nil && g.members.Refresh(placeOf(sub), sub.asMember()) {
		b.system.full.RenewReport()
	}
}

// placeOf returns nil if sub is nil.
func placeOf(sub *Subscription) *sharing.Place[*Subscription] {
	if sub == nil {
		return nil
	}
	return &sub.place
}

func (sub *Subscription) asMember() sharing.State {
	return sharing.State{
		Queues: sub.qos > 0, Online: sub.connected(), Stalled: sub.s != nil && sub.s.stalled.Load(),
	}
}

// Count counts the group's members on this node. A nil group has none.
func (g *Group) Count() fsm.Members {
	if g == nil {
		return fsm.Members{}
	}
	return g.members.Count()
}

// HasStalled reports whether a member on this node has stalled. g may be nil.
func (g *Group) HasStalled() bool { return g != nil && g.members.HasStalled() }

// Keeps reports whether disconnected members have messages that no connected one can get. g may be
// nil.
func (g *Group) Keeps() bool { return g != nil && g.members.Keeps() }

// DeliverShared delivers the message to exactly one member [MQTT-4.8.2-4], and reports whether one
// has taken it. If not, Batch.MemberMoving reports whether there is a member whose session is
// moving to another node.
func (b *Broker) DeliverShared(batch *Batch, g *Group) bool {
	batch.memberMoving = false
	batch.metRefusing = false
	batch.dropReason = ""
	batch.dropCause = limits.Cause{}
	batch.fullMembers = nil
	first := g.pick(batch.routed.publisher)
	if first == nil {
		return false
	}
	if b.deliverMember(batch, first, g) || b.waitsFor(batch, first, g) {
		return true
	}
	if b.needsConnectedMember(batch) && !g.members.HasOnline() {
		return false
	}
	others := g.others(first)
	unsuitable := first.connected() && (batch.dropReason == metrics.DropTooLarge ||
		b.access.HasAuthorizer() && g.Denies(batch.routed.packet.TopicName))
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
		case g.members.HasOnlineBesides(append(others[:i+1], first), placeOf):
			b.redeliverIfOffline(batch, m, g)
		case unsuitable:
			g.members.KeepFor(placeOf(m))
		case b.cluster != nil:
			b.redeliverIfOffline(batch, m, g)
		}
		return true
	}
	return b.deliverToFull(batch, g, slices.Insert(others, 0, first))
}

// needsConnectedMember reports whether the message has QoS 0 for every member, so that no offline
// member queues it. It is false during a trace, which shows each member that the message passes.
func (b *Broker) needsConnectedMember(batch *Batch) bool {
	return b.cfg.Compatibility.outgoing(2, batch.routed.QoS()) == 0 && !b.tracer.On()
}

// waitsFor gives the message to a member whose queue is full, and slows the publisher down, if the
// strategy promises that member. It returns false if the queue takes no more even so. Another
// member then gets the message, which is better than a drop.
func (b *Broker) waitsFor(batch *Batch, m *Subscription, g *Group) bool {
	isActive := g.members.Strategy() == sharing.Sticky && m.connected()
	if isActive && batch.metRefusing && !batch.routed.groupsOnly {
		// The message was accepted before its publisher's node knew that the group refuses.
		batch.useHeadroom = true
		defer func() { batch.useHeadroom = false }()
		return b.deliverMember(batch, m, g)
	}
	if !g.members.Strategy().KeepsOrder() || batch.dropReason != metrics.DropQueueFull ||
		!m.connected() || batch.routed.QoS() == 0 || !b.limits.Load().WhenFull.Waits() {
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

// deliverMember delivers the message to one member.
func (b *Broker) deliverMember(batch *Batch, m *Subscription, g *Group) bool {
	if !b.deliver(batch, m, m.qos, m.retainAsPublished, m.ids(), g.name) {
		return false
	}
	b.redeliverIfOffline(batch, m, g)
	return true
}

// redeliverIfOffline redelivers the message that a member has just taken, if the member has
// disconnected since it was chosen, unless another member had no space for the message.
//
// A message that was redelivered before could come straight back: the node to which it goes may no
// longer have a connected member, and relays it to this one again. So the redelivery waits for
// RelayInterval, to let this node learn of that.
func (b *Broker) redeliverIfOffline(batch *Batch, m *Subscription, g *Group) {
	if batch.routed.lastResort {
		g.members.KeepFor(placeOf(m))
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
	var why limits.Cause
	if reason == metrics.DropBrokerFull || reason == metrics.DropQueueFull {
		why = batch.dropCause
		batch.MarkFullMembers()
	}
	b.drops.DropFor(why, batch.routed.QoS() > 0, metrics.DroppedEvent{
		TopicName: batch.routed.packet.TopicName, QoS: batch.routed.QoS(),
		Reason: reason,
	})
}

// wakeGroups redelivers the messages that wait for disconnected members, once their group has a
// connected member again (guarantee 7). It ignores names that are not those of groups on this node,
// and runs until the broker stops.
func (b *Broker) wakeGroups() {
	for b.waker.Wait(b.life) {
		for _, name := range b.waker.Take() {
			if g := b.groups.Get(name); g != nil {
				for _, m := range g.members.TakeOffline() {
					m.s.redeliverGroups()
				}
			}
		}
	}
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

// Nobody reads from a connection while its SUBSCRIBE or UNSUBSCRIBE waits for the cluster, so the
// broker would not notice that the client has left. A QoS 2 message of a shared group that was sent
// to it must not go to another member [MQTT-4.8.2-5], and would be lost if the session ends with
// the connection. So these messages stay in the queue meanwhile.

// maxReadTime is how long the reader gets after such a wait, to find the end of its connection.
const maxReadTime = 100 * time.Millisecond

// pauseGroups stops the QoS 2 messages of shared groups, if the session ends with the connection.
// The reader calls it before it waits for the cluster, and resume afterwards.
func (c *Conn) pauseGroups() (resume func()) {
	s := c.s
	s.lock()
	defer s.unlock()
	if c.b.cluster == nil || s.conn != c || s.expiry > 0 || s.shares == 0 {
		return func() {}
	}
	s.queue.PauseGroups()
	began := time.Now()
	return func() { time.AfterFunc(min(time.Since(began), maxReadTime), c.resumeGroups) }
}

// resumeGroups ends one pause, and sends the messages that have waited.
func (c *Conn) resumeGroups() {
	s := c.s
	s.lock()
	defer s.unlock()
	if s.conn == c {
		s.queue.ResumeGroups()
		s.mark(dueSend)
	}
}

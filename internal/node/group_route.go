package node

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/sharing"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// A node looks for a member of a shared group in three places: its own sessions, the routes of the
// other nodes, and the failovers. A member gets from one of them to another only after a wait for
// the in-flight tracker, Routing. So a search that stays within Routing finds a member that has
// subscribed before it.

// pickGroup chooses a member of a shared group for the message, by the group's strategy
// (guarantee 7). If that member is on another node, pickGroup adds the node to nodeBatch.sends.
func (n *clusterNode) pickGroup(batch *engine.Batch, name string) bool {
	local := n.b.Groups().Get(name)
	here := local.Count()
	if strategy := n.b.StrategyOf(name); strategy != sharing.LocalFirst {
		peer, ok := n.pickShareNode(batch,
			sharing.Chooser{Strategy: strategy, Publisher: batch.Routed().Publisher()}, name, here)
		if ok && peer != nil {
			s := nodeBatchOf(batch).sendTo(peer)
			s.groups = append(s.groups, name)
			return true
		}
		if ok && n.b.DeliverShared(batch, local) {
			return true
		}
		// No member here could take it: try all nodes.
	}
	return n.pickNearest(batch, local, name, here)
}

// toGroup gives the message to one member of a shared group. If there is none, but sessions are
// being restored, the message waits, since one of them may be a member. toGroup returns false if
// the group does not exist. If it exists and no member can take the message, the message is
// dropped and counted.
func (n *clusterNode) toGroup(batch *engine.Batch, name string) bool {
	switch {
	case n.pickGroup(batch, name) || n.failovers.holdForGroup(batch, name):
	case n.b.Groups().Get(name) == nil && !n.State().HasGroup(name):
		return false
	default:
		n.b.DropForGroup(batch)
	}
	return true
}

// pickNearest chooses a member in this order: online on this node, online on another node,
// offline on this node, offline on another node. It reports whether it has found one.
func (n *clusterNode) pickNearest(batch *engine.Batch, local *engine.Group, name string,
	here fsm.Members,
) bool {
	qos := batch.Routed().QoS()
	if here.Online > 0 && n.b.DeliverShared(batch, local) {
		return true
	}
	rt := n.PickNode(name, qos, n.Name())
	if (here.AnyFor(qos) || local.HasStalled()) && (rt == nil || rt.Members.Online == 0) {
		if n.b.DeliverShared(batch, local) {
			return true
		}
		if batch.MemberMoving() {
			n.relayLater(batch.Routed(), name)
			return true
		}
	}
	if rt == nil && qos == 0 && n.b.StrategyOf(name).Balances() {
		// A member that only queues may be connected, but stalled.
		rt = n.PickNode(name, 1, n.Name())
	}
	if rt == nil {
		return false
	}
	s := nodeBatchOf(batch).sendTo(n.Forwarder.Peer(rt.Node))
	s.groups = append(s.groups, name)
	return true
}

// RouteGroup routes the message in the batch to one shared group only, since the other subscribers
// have received it. It reports whether a member was found, or may be found when sessions have been
// restored. If the members have no space, the message is refused.
func (n *clusterNode) RouteGroup(batch *engine.Batch, name string) (found bool) {
	defer n.Routing().Leave(n.Routing().Enter())
	batch.ForgetDropReason()
	batch.Routed().LimitToGroups()
	batch.Routed().RoutedAt(n.BegunIndex())
	w := nodeBatchOf(batch)
	w.sends = w.sends[:0]
	found = n.pickGroup(batch, name) || n.failovers.holdForGroup(batch, name) ||
		batch.RefuseIfNoRoom()
	for i := range w.sends {
		w.sends[i].peer.Send(batch, w.sends[i].groups)
	}
	return found
}

// receiveForGroup gives the message in the batch to a member of a group, for which another node has
// chosen this one. It relays the message if the last member here has left meanwhile, or is offline
// while another node has one online. It drops only a new message, for lack of space.
func (n *clusterNode) receiveForGroup(batch *engine.Batch, name string) {
	local := n.b.Groups().Get(name)
	qos := batch.Routed().QoS()
	here := local.Count()
	if here.Online > 0 && !n.hasBecomeStandby(name) || here.Queuing > 0 && !n.GroupOnline(name) {
		if n.b.DeliverShared(batch, local) {
			return
		}
		if (batch.DropReason() != "" || qos == 0) && !batch.MemberMoving() &&
			n.PickNode(name, qos, n.Name()) == nil {
			if !batch.Routed().GroupsOnly() || !batch.RefuseIfNoRoom() {
				n.b.DropForGroup(batch)
			}
			return
		}
	}
	n.relayLater(batch.Routed(), name)
}

// hasBecomeStandby reports whether a sticky group's active member is on another node, and senders
// may not know that yet. Once all know this node's route, their choice counts: they may have learnt
// before this node that the active member has left.
func (n *clusterNode) hasBecomeStandby(name string) bool {
	active := n.ActiveNode(name)
	return active != "" && active != n.Name() && !n.Routes().IsPropagated(name)
}

// shareNode is a node and its number of members of a shared group.
type shareNode struct {
	name    string
	members fsm.Members
}

// pickShareNode chooses the node whose members get the next message of a shared group. peer is
// nil if it is this node. ok is false if no node has a member that can take the message.
func (n *clusterNode) pickShareNode(batch *engine.Batch, c sharing.Chooser, name string,
	here fsm.Members,
) (peer *forward.Queue, ok bool) {
	switch active := n.ActiveNode(name); {
	case active == n.Name():
		return nil, true
	case active != "":
		return n.Forwarder.Peer(active), true
	}
	w := nodeBatchOf(batch)
	nodes := w.shares[:0]
	if here.All > 0 {
		nodes = append(nodes, shareNode{n.Name(), here})
	}
	for rt := range n.State().Group(name) {
		if rt.Node != n.Name() {
			nodes = append(nodes, shareNode{rt.Node, rt.Members})
		}
	}
	w.shares = nodes
	slices.SortFunc(nodes, func(x, y shareNode) int { return strings.Compare(x.name, y.name) })
	weight := func(s *shareNode) int { return s.members.Online }
	total := 0
	for i := range nodes {
		total += nodes[i].members.Online
	}
	if total == 0 && batch.Routed().QoS() > 0 {
		weight = func(s *shareNode) int { return s.members.Queuing }
		for i := range nodes {
			total += nodes[i].members.Queuing
		}
	}
	if total == 0 {
		return nil, false
	}
	at := c.From(total, n.nextTurn(name))
	for i := range nodes {
		at -= weight(&nodes[i])
		if at >= 0 {
			continue
		}
		if nodes[i].name == n.Name() {
			return nil, true
		}
		return n.Forwarder.Peer(nodes[i].name), true
	}
	return nil, false
}

func (n *clusterNode) nextTurn(group string) uint64 {
	turn, ok := n.turns.Load(group)
	if !ok {
		turn, _ = n.turns.LoadOrStore(group, new(atomic.Uint64))
	}
	return turn.(*atomic.Uint64).Add(1) //nolint:forcetypeassert // nothing else is stored
}

// DrainGroups waits until other members of shared groups have the messages of members that were
// connected here, before this node leaves the cluster. Otherwise the successors would find the
// messages in the sessions as well, or their senders would give them to a third member. It does not
// wait for a lease, without which nothing can be redelivered.
func (n *clusterNode) DrainGroups(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, membership.LeaveTimeout)
	defer cancel()
	ctx, end := syncx.ContextWhile(ctx, n.Serving)
	defer end()
	_ = n.Routes().AwaitAllPropagated(ctx) // so that no more of these messages are sent here
	_ = n.Forwarder.FlushPeers(ctx)
	n.Redeliveries().Await(ctx)
}

package engine

import (
	"context"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/fsm"
)

// A node looks for a member of a shared group in three places: its own sessions, the routes of the
// other nodes, and the adoptions. A member gets from one of them to another only after the gate was
// passed. So a search that does not leave n.gate finds a member that has subscribed before it.

// pickGroup chooses a member of a shared group for the message, by the group's strategy
// (guarantee 7). If that member is on another node, pickGroup adds the node to sc.sends.
func (n *clusterNode) pickGroup(sc *batch, name string) bool {
	local := n.b.groups.get(name)
	here := local.count()
	if strategy := n.b.strategyOf(name); strategy != SharedLocalFirst {
		peer, ok := n.pickShareNode(sc, chooser{strategy: strategy, publisher: sc.routed.publisher}, name, here)
		if ok && peer != nil {
			s := nodeBatchOf(sc).sendTo(peer)
			s.groups = append(s.groups, name)
			return true
		}
		if ok && n.b.deliverShared(sc, local) {
			return true
		}
		// No member here could take it: try all nodes.
	}
	return n.pickNearest(sc, local, name, here)
}

// toGroup gives the message to one member of a shared group. If there is none, but sessions are
// being adopted, the message waits, since one of them may be a member. toGroup returns false if
// the group does not exist. If it exists and no member can take the message, the message is
// dropped and counted.
func (n *clusterNode) toGroup(sc *batch, name string) bool {
	switch {
	case n.pickGroup(sc, name) || n.failovers.holdForGroup(sc, name):
	case n.b.groups.get(name) == nil && !n.state.HasGroup(name):
		return false
	default:
		n.b.dropForGroup(sc)
	}
	return true
}

// pickNearest chooses a member in this order: online on this node, online on another node,
// offline on this node, offline on another node. It reports whether it has found one.
func (n *clusterNode) pickNearest(sc *batch, local *group, name string, here fsm.Members) bool {
	qos := sc.routed.qos()
	if here.Online > 0 && n.b.deliverShared(sc, local) {
		return true
	}
	rt := n.pickNode(name, qos)
	if here.AnyFor(qos) && (rt == nil || rt.Members.Online == 0) {
		if n.b.deliverShared(sc, local) {
			return true
		}
		if sc.memberMoving {
			n.relayLater(&sc.routed, name)
			return true
		}
	}
	if rt == nil {
		return false
	}
	s := nodeBatchOf(sc).sendTo(n.forwarder.peer(rt.Node))
	s.groups = append(s.groups, name)
	return true
}

// routeGroup routes the message in sc.r to one shared group only, since the other subscribers
// have had it. It reports whether a member was found, or may be found when sessions have been
// adopted.
func (n *clusterNode) routeGroup(sc *batch, name string) (found bool) {
	defer n.routing.leave(n.routing.enter())
	sc.routed.limitToGroups()
	sc.routed.routedAt(n.begunIndex())
	w := nodeBatchOf(sc)
	w.sends = w.sends[:0]
	found = n.pickGroup(sc, name) || n.failovers.holdForGroup(sc, name)
	for i := range w.sends {
		w.sends[i].peer.send(sc, w.sends[i].groups)
	}
	return found
}

// receiveForGroup gives the message in sc.r to a member of a group, for which another node has
// chosen this one. It passes the message on if the last member here has left meanwhile, or is
// offline while another node has one online. It drops the message only for lack of room.
func (n *clusterNode) receiveForGroup(sc *batch, name string) {
	local, qos := n.b.groups.get(name), sc.routed.qos()
	if here := local.count(); here.Online > 0 || (here.AnyFor(qos) && !n.groupOnline(name)) {
		if n.b.deliverShared(sc, local) {
			return
		}
		if sc.dropReason != "" && !sc.memberMoving && n.pickNode(name, qos) == nil {
			n.b.dropForGroup(sc)
			return
		}
	}
	n.relayLater(&sc.routed, name)
}

// shareNode is a node and its number of members of a shared group.
type shareNode struct {
	name    string
	members fsm.Members
}

// pickShareNode chooses the node whose members get the next message of a shared group. peer is
// nil if it is this node. ok is false if no node has a member that can take the message.
func (n *clusterNode) pickShareNode(sc *batch, c chooser, name string,
	here fsm.Members,
) (peer *queue, ok bool) {
	w := nodeBatchOf(sc)
	nodes := w.shares[:0]
	if here.All > 0 {
		nodes = append(nodes, shareNode{n.name(), here})
	}
	for rt := range n.state.Group(name) {
		if rt.Node != n.name() {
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
	if total == 0 && sc.routed.qos() > 0 {
		weight = func(s *shareNode) int { return s.members.Keep }
		for i := range nodes {
			total += nodes[i].members.Keep
		}
	}
	if total == 0 {
		return nil, false
	}
	at := c.from(total, n.turns[hashOf(name)%uint64(len(n.turns))].Add(1))
	for i := range nodes {
		if at -= weight(&nodes[i]); at >= 0 {
			continue
		}
		if nodes[i].name == n.name() {
			return nil, true
		}
		return n.forwarder.peer(nodes[i].name), true
	}
	return nil, false
}

// drainGroups waits until other members of shared groups have the messages of members that were
// connected here, before this node leaves the cluster. Otherwise the heirs would find the messages
// in the sessions as well, or their senders would give them to a third member. It does not wait for
// a lease, without which nothing can be handed on.
func (n *clusterNode) drainGroups(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	ctx, end := contextWhile(ctx, n.serving)
	defer end()
	_ = n.routes.awaitAllPropagated(ctx) // so that no more of these messages are sent here
	_ = n.forwarder.flushPeers(ctx)
	n.redeliveries.await(ctx)
}

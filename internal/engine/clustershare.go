package engine

import "github.com/shoalmq/shoal/internal/fsm"

// A node looks for a member of a shared group in three places: its own sessions, the routes of the
// other nodes, and the adoptions. A member gets from one of them to another only after the gate was
// passed. So a search that does not leave n.gate finds a member that has subscribed before it.

// pickGroup chooses a member of a shared group for the message, by the group's strategy
// (guarantee 7). If that member is on another node, pickGroup adds the node to sc.sends.
func (n *clusterNode) pickGroup(sc *scratch, name string) bool {
	local := n.b.groups.get(name)
	here := local.count()
	if strategy := n.b.strategyOf(name); strategy != SharedLocalFirst {
		peer, ok := n.pickShareNode(sc, chooser{strategy: strategy, publisher: sc.r.publisher}, name, here)
		if ok && peer != nil {
			s := workOf(sc).sendTo(peer)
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
func (n *clusterNode) toGroup(sc *scratch, name string) bool {
	switch {
	case n.pickGroup(sc, name) || n.adoptions.holdForGroup(sc, name):
	case n.b.groups.get(name) == nil && !n.state.HasGroup(name):
		return false
	default:
		n.b.dropForGroup(sc)
	}
	return true
}

// pickNearest chooses a member in this order: online on this node, online on another node,
// offline on this node, offline on another node. It reports whether it has found one.
func (n *clusterNode) pickNearest(sc *scratch, local *group, name string, here fsm.Members) bool {
	qos := sc.r.qos()
	if here.Online > 0 && n.b.deliverShared(sc, local) {
		return true
	}
	rt := n.pickNode(name, qos)
	if here.AnyFor(qos) && (rt == nil || rt.Members.Online == 0) {
		if n.b.deliverShared(sc, local) {
			return true
		}
		if sc.leaving {
			n.passLater(&sc.r, name)
			return true
		}
	}
	if rt == nil {
		return false
	}
	s := workOf(sc).sendTo(n.peer(rt.Node))
	s.groups = append(s.groups, name)
	return true
}

// routeGroup routes the message in sc.r to one shared group only, since the other subscribers
// have had it. It reports whether a member was found, or may be found when sessions have been
// adopted.
func (n *clusterNode) routeGroup(sc *scratch, name string) (found bool) {
	defer n.gate.leave(n.gate.enter())
	sc.r.limitToGroups()
	sc.r.routedAt(n.begunStep())
	w := workOf(sc)
	w.sends = w.sends[:0]
	found = n.pickGroup(sc, name) || n.adoptions.holdForGroup(sc, name)
	for i := range w.sends {
		w.sends[i].peer.send(sc, w.sends[i].groups)
	}
	return found
}

// groupOnline reports whether another node has a member of a group that is online.
func (n *clusterState) groupOnline(name string) bool {
	return n.pickNode(name, 0) != nil
}

// receiveForGroup gives the message in sc.r to a member of a group, for which another node has
// chosen this one. It passes the message on if the last member here has left meanwhile, or is
// offline while another node has one online. It drops the message only for lack of room.
func (n *clusterNode) receiveForGroup(sc *scratch, name string) {
	local, qos := n.b.groups.get(name), sc.r.qos()
	if here := local.count(); here.Online > 0 || (here.AnyFor(qos) && !n.groupOnline(name)) {
		if n.b.deliverShared(sc, local) {
			return
		}
		if sc.full != "" && !sc.leaving && n.pickNode(name, qos) == nil {
			n.b.dropForGroup(sc)
			return
		}
	}
	n.passLater(&sc.r, name)
}

package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Messages between nodes. A message is sent once to each node that has subscribers for it, with
// the names of the shared groups for which the sender has chosen that node. The receiver matches
// the topic again. All messages that result from one batch of a client's packets go to a node in
// one Forward, and are accepted together.

// Route sends the message in the batch to the other nodes that have subscribers, and to one member
// of each matching shared group, on any node. It reports whether there were any recipients.
func (n *clusterNode) Route(batch *engine.Batch) (matched bool) {
	w := nodeBatchOf(batch)
	r := batch.Routed()
	w.sends = w.sends[:0]
	var groups []string
	var held []uint64 // the membership indexes whose restored sessions match
	for _, rt := range n.matchRoutes(batch) {
		if rt.isHeld() {
			if r.QoS() > 0 && !slices.Contains(held, rt.failoverIndex) {
				held = append(held, rt.failoverIndex)
			}
		} else if rt.Group == "" {
			w.sendTo(rt.peer)
		} else {
			groups = append(groups, rt.Group)
		}
	}
	groups = batch.AppendGroups(groups)
	for _, name := range groups {
		if slices.Contains(r.SkippedGroups(), name) {
			matched = true
			continue
		}
		matched = n.toGroup(batch, name) || matched
	}
	r.AllowRun(held == nil && len(w.sends) == 1 && len(w.sends[0].groups) == 0)
	onlyNode := r.HasHadNoEffect() && held == nil && groups == nil && len(w.sends) == 1
	for i := range w.sends {
		matched = true
		w.sends[i].peer.SendTo(batch, w.sends[i].groups, onlyNode)
		if r.WasDeferred() {
			// The other node may take as long as this one. A batch has one result, so the messages
			// of other publishers must not join it.
			w.sends[i].peer.Flush()
		}
	}
	for _, index := range held {
		matched = true
		a := r.Pending()
		a.Add()
		n.failovers.hold(heldMessage{
			msg: r.Message(), sequence: r.Sequence(), failoverIndex: index,
			wait: a,
		})
	}
	return matched
}

// matchRoutes finds the routes for the message in the batch. If a node fails meanwhile, it starts
// again: the routes may lead to the successors only, who would expect a message that was routed
// before the failure to come back from the failed node.
func (n *clusterNode) matchRoutes(batch *engine.Batch) []route {
	for {
		index := n.BegunIndex()
		found := n.findRoutes(batch)
		if slices.ContainsFunc(found, route.isInherited) {
			found = n.toHeirs(found)
		}
		if n.BegunIndex() == index {
			batch.Routed().RoutedAt(index)
			return found
		}
	}
}

// recentRoutes has the routes of the last topic, because publishers often send several messages to
// one topic in a row.
type recentRoutes struct {
	topic    []byte
	version  routesVersion
	unshared []*fsm.Route
	found    []route
}

// routesVersion changes whenever the routes of a topic may have changed.
type routesVersion struct {
	state        fsm.RoutesVersion
	index        *topics.Index[route]
	indexVersion uint64
}

// findRoutes returns the routes that match the message in the batch, without those to this node's
// present subscribers. The caller must not change the result, which is valid until the next call.
func (n *clusterNode) findRoutes(batch *engine.Batch) []route {
	recent := &nodeBatchOf(batch).remote
	topic := batch.Routed().Packet().TopicName
	index := n.remote.index.Load()
	version := routesVersion{n.State().RoutesVersion(), index, index.Version()}
	if recent.version == version && string(recent.topic) == topic {
		return recent.found
	}
	recent.version = version
	recent.topic = append(recent.topic[:0], topic...)
	recent.found = recent.found[:0]
	// The State comes first: a failover holds the routes to its sessions before it removes those of
	// the failed node.
	recent.unshared = n.State().AppendRoutes(recent.unshared[:0], topic)
	for _, r := range recent.unshared {
		if _, inherited := r.Heirs(); inherited {
			recent.found = append(recent.found, route{Route: r})
		} else if r.Node != n.Name() {
			recent.found = append(recent.found, n.routeOf(r))
		}
	}
	recent.found = index.AppendMatches(recent.found, topic)
	return recent.found
}

// forget removes the references to the routes.
func (r *recentRoutes) forget() {
	r.version = routesVersion{}
	clear(r.unshared[:cap(r.unshared)])
	clear(r.found[:cap(r.found)])
}

// toHeirs returns routes in which those of failed nodes are replaced by routes to their heirs.
func (n *clusterNode) toHeirs(found []route) (list []route) {
	for _, rt := range found {
		heirs, inherited := rt.Heirs()
		if !inherited {
			list = append(list, rt)
		}
		for _, name := range heirs {
			if name != n.Name() {
				list = append(list, route{Route: rt.Route, peer: n.Forwarder.Peer(name)})
				continue
			}
			for _, index := range n.remote.inheritedHolds() {
				list = append(list, route{Route: rt.Route, failoverIndex: index})
			}
		}
	}
	return list
}

// HasOtherRoutes implements engine.Node.
func (n *clusterNode) HasOtherRoutes(batch *engine.Batch, group string) bool {
	return slices.ContainsFunc(n.findRoutes(batch), func(rt route) bool {
		return rt.Node != n.Name() && (rt.Group == "" || rt.Group != group && rt.Members.Online > 0)
	})
}

// send is a node that gets the message, and the shared groups for which it was chosen.
type send struct {
	peer   *forward.Queue
	groups []string
}

// Retain proposes a retained message. Its publisher gets the acknowledgement when every node that
// serves clients has applied it.
func (n *clusterNode) Retain(r *engine.Routed) {
	m := r.Message()
	cmd := record.AppendMessage(fsm.RetainCommand(), m)
	log := n.logStore
	// This delays the readers of clients when the log is full; see replication.Store.Throttle.
	log.ReserveNow(len(cmd))
	entered := n.Rounds().BeginRetain()
	if r.Packet().QoS == 0 {
		n.ProposeAsMember(cmd, r.Durability(), func(_ any, err error) {
			n.Rounds().EndRetain(entered)
			log.Unreserve(len(cmd))
			if err != nil && !errors.Is(err, errs.ErrResultUnknown) {
				n.b.Drops().Drop(metrics.DroppedEvent{
					ClientID: m.Publisher, TopicName: m.TopicName,
					Reason: metrics.DropNotServing,
				})
			}
		})
		return
	}
	a := r.Pending()
	a.Add()
	n.ProposeAsMember(cmd, r.Durability(), func(result any, err error) {
		n.Rounds().EndRetain(entered)
		log.Unreserve(len(cmd))
		if err != nil && !errors.Is(err, errs.ErrResultUnknown) {
			a.Finish(packets.ImplementationSpecificError)
			return
		}
		n.AfterBarrier(func(err error) {
			if err != nil {
				a.Finish(packets.ImplementationSpecificError)
				return
			}
			if n.SharedWriter() != nil {
				index, _ := result.(uint64)
				n.awaitMirror(a, index)
				return
			}
			a.Finish(packets.Success)
		})
	})
}

// nodeBatch is the node's part of the working memory for a batch of packets.
type nodeBatch struct {
	received engine.Forwarded // the decoded message of another node
	store    storeView        // for messages from another node
	remote   recentRoutes
	sends    []send
	shares   []shareNode
}

// nodeBatchOf returns the node's part of batch.
func nodeBatchOf(batch *engine.Batch) *nodeBatch {
	w, ok := batch.Ext().(*nodeBatch)
	if !ok {
		w = new(nodeBatch)
		batch.Extend(w)
	}
	return w
}

func (w *nodeBatch) Reset() {
	// Both refer to a batch.
	w.received = engine.Forwarded{}
	w.store = storeView{}
	w.remote.forget()
	clear(w.shares[:cap(w.shares)])
}

// sendTo returns the entry of sends for a node, which it adds if there is none.
func (w *nodeBatch) sendTo(p *forward.Queue) *send {
	for i := range w.sends {
		if w.sends[i].peer == p {
			return &w.sends[i]
		}
	}
	w.sends = append(w.sends, send{peer: p})
	return &w.sends[len(w.sends)-1]
}

// remoteRoutes has the routes that fsm.State.AppendRoutes does not find: those of shared groups on
// other nodes, and those to the sessions that this node is restoring.
type remoteRoutes struct {
	index atomic.Pointer[topics.Index[route]]

	mu   sync.Mutex
	held []heldRoute
	// heldInherited has the failovers in progress that have sessions of offline clients. The routes
	// that this node has inherited lead to these.
	heldInherited []uint64
}

// heldRoute is a route to sessions that are being restored, with its filter in the index.
type heldRoute struct {
	route
	filter string
}

// route is an fsm.Route with what is needed to send a message.
type route struct {
	*fsm.Route
	peer *forward.Queue // nil for this node, and for a route that is inherited
	// failoverIndex is the membership index of the failover whose sessions the route leads to,
	// while this node is restoring them; otherwise 0.
	failoverIndex uint64
}

// isHeld reports whether the route leads to sessions that this node is restoring.
func (rt route) isHeld() bool { return rt.peer == nil && rt.Group == "" }

// isInherited reports whether the route is that of a failed node; see fsm.Route.Heirs.
func (rt route) isInherited() bool {
	_, inherited := rt.Heirs()
	return inherited
}

func (m *remoteRoutes) Reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index.Store(topics.NewIndex[route]())
	m.held = nil
	m.heldInherited = nil
}

// hold adds the routes to the sessions of the failover at a membership index. They stay until
// release.
func (m *remoteRoutes) hold(index uint64, self string, filters []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range filters {
		r := &fsm.Route{Node: self, Members: fsm.Members{All: 1}}
		filter := name
		if routes.IsSharedFilter(name) {
			s, ok, err := topics.ParseShare(name)
			if !ok || err != nil {
				continue
			}
			r.Group = name
			filter = s.Filter
		}
		rt := route{Route: r, failoverIndex: index}
		m.index.Load().Add(filter, rt)
		m.held = append(m.held, heldRoute{rt, filter})
	}
}

// holdInherited is hold for the inherited routes.
func (m *remoteRoutes) holdInherited(index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.heldInherited = append(m.heldInherited, index)
}

// inheritedHolds returns the arguments of holdInherited that have not been released.
func (m *remoteRoutes) inheritedHolds() []uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.heldInherited)
}

// release removes the routes to sessions that were restored up to a membership index.
func (m *remoteRoutes) release(index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.heldInherited = slices.DeleteFunc(m.heldInherited, func(i uint64) bool { return i <= index })
	var later []heldRoute
	for _, rt := range m.held {
		if rt.failoverIndex <= index {
			m.index.Load().Remove(rt.filter, rt.route)
		} else {
			later = append(later, rt)
		}
	}
	m.held = later
}

// RouteChanged implements fsm.Node.
func (ob *stateObserver) RouteChanged(filter string, old, now *fsm.Route) {
	n := (*clusterNode)(ob)
	index := n.remote.index.Load()
	switch {
	case now == nil && old.Node != n.Name():
		index.Remove(filter, n.routeOf(old))
	case now == nil || now.Node == n.Name():
	case old != nil:
		index.Replace(filter, n.routeOf(old), n.routeOf(now))
	default:
		index.AddOwned(filter, n.routeOf(now))
	}
	n.b.GroupChanged(cmp.Or(now, old).Group)
	if now == nil {
		n.turns.Delete(old.Group)
	}
	if now == nil || now.Members.Online == 0 {
		return
	}
	if old == nil || old.Members.Online == 0 ||
		now.Members.Online > old.Members.Online && n.b.Groups().Get(now.Group).Keeps() {
		n.b.WakeGroupsNamed(now.Group)
	}
}

// RouteEnded implements fsm.Node.
func (ob *stateObserver) RouteEnded(_ *fsm.Route, purge func(context.Context)) {
	ob.Spawn(func() { purge(ob.Context()) })
}

func (n *clusterNode) routeOf(r *fsm.Route) route {
	if r.Node == n.Name() {
		return route{Route: r}
	}
	return route{Route: r, peer: n.Forwarder.Peer(r.Node)}
}

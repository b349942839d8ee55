package engine

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// remoteRoutes finds the nodes that have subscribers for a topic. It is derived from the routes
// in the replicated state. Of this node's own routes, it has only those to sessions that are
// being adopted; the others are in Broker.index.
type remoteRoutes struct {
	index atomic.Pointer[topics.Index[route]]

	mu   sync.Mutex
	held []route
}

// route is an fsm.Route with what is needed to send a message.
type route struct {
	*fsm.Route
	peer *peerQueue // nil for this node
	// step is the log index at which this node has inherited the sessions that the route leads
	// to, while it is adopting them; otherwise 0.
	step uint64
}

// isHeld reports whether the route leads to sessions that this node is adopting.
func (rt route) isHeld() bool { return rt.peer == nil && rt.Group == "" }

func (m *remoteRoutes) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index.Store(topics.NewIndex[route]())
	m.held = nil
}

// hold adds the routes to sessions that this node inherits at a log index. They stay until
// release.
func (m *remoteRoutes) hold(step uint64, self string, filters []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range filters {
		r := &fsm.Route{Node: self, Filter: name, Members: fsm.Members{All: 1}}
		if isShare(name) {
			s, ok, err := topics.ParseShare(name)
			if !ok || err != nil {
				continue
			}
			r.Group, r.Filter = name, s.Filter
		}
		rt := route{Route: r, step: step}
		m.index.Load().Add(r.Filter, rt)
		m.held = append(m.held, rt)
	}
}

// release removes the routes to sessions that were adopted up to a log index.
func (m *remoteRoutes) release(step uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var later []route
	for _, rt := range m.held {
		if rt.step <= step {
			m.index.Load().Remove(rt.Filter, rt)
		} else {
			later = append(later, rt)
		}
	}
	m.held = later
}

// RouteChanged implements fsm.Node.
func (f *follower) RouteChanged(old, now *fsm.Route) {
	n := (*clusterNode)(f)
	index := n.remote.index.Load()
	switch {
	case now == nil && old.Node != n.name():
		index.Remove(old.Filter, n.routeOf(old))
	case now == nil || now.Node == n.name():
	case old != nil:
		index.Replace(now.Filter, n.routeOf(old), n.routeOf(now))
	default:
		index.Add(now.Filter, n.routeOf(now))
	}
	if now != nil && now.Group != "" && now.Members.Online > 0 &&
		(old == nil || old.Members.Online == 0) {
		n.b.wakeGroupsNamed(now.Group)
	}
}

func (n *clusterNode) routeOf(r *fsm.Route) route { return route{Route: r, peer: n.peer(r.Node)} }

// pickNode chooses another node that has a member of a shared group which can get a message of
// this QoS, or returns nil. The choice is random, weighted by the number of connected members,
// or, if there are none, by the number of disconnected members that keep messages.
func (n *clusterState) pickNode(group string, qos packets.QoS) *fsm.Route {
	return n.state.Pick(group, qos, rand.IntN, n.name())
}

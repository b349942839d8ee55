package fsm

import (
	"context"
	"iter"
	"slices"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// The filters that are not shared lie in one chunks.Index, each with the number of its Route. That
// is both their storage and the index in which messages are matched. All filters of a node are
// inherited, or end, by a change of that Route alone. A number is never used again, so the filters
// of a Route that has ended lead nowhere, and another goroutine removes them.

// routeTable has the Routes that are not shared. It is read without the State's lock, and is
// replaced whenever a Route is. Only the contents of filters change.
type routeTable struct {
	filters  *chunks.Index
	byNumber map[string]*Route
}

// ownRoute is the Route of a node that is not inherited, and how many filters have it.
type ownRoute struct {
	route   *Route
	filters int
}

// newRoute returns a Route with a new number. The caller holds s.mu, as for the next two methods.
func (s *State) newRoute(node string) *Route {
	s.lastRoute++
	number := string(codec.AppendUint(nil, s.lastRoute))
	return &Route{Node: node, Members: Members{All: 1}, number: number}
}

// ownRoute returns the ownRoute of a node, which it creates if there is none.
func (s *State) ownRoute(node string) *ownRoute {
	if s.unshared[node] == nil {
		s.unshared[node] = &ownRoute{route: s.newRoute(node)}
		s.publishRoutes()
	}
	return s.unshared[node]
}

// publishRoutes replaces the routeTable after a change of s.unshared or s.inherited.
func (s *State) publishRoutes() {
	byNumber := make(map[string]*Route)
	for _, own := range s.unshared {
		byNumber[own.route.number] = own.route
	}
	for _, r := range s.inherited {
		byNumber[r.number] = r
	}
	s.routes.Store(&routeTable{s.routes.Load().filters, byNumber})
}

// ForgetRoutes removes the routes that are not shared, so that no message finds them any more. The
// caller is about to replace the State.
func (s *State) ForgetRoutes() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.routes.Store(&routeTable{filters: new(chunks.Index)})
	s.unshared = make(map[string]*ownRoute)
	s.inherited = nil
}

// setUnshared adds or removes a node's route for a filter that is not shared.
func (s *State) setUnshared(node, filter string, exists bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	filters := s.routes.Load().filters
	if exists {
		if own := s.ownRoute(node); filters.Add(filter, own.route.number, "") {
			own.filters++
		}
	} else if own := s.unshared[node]; own != nil && filters.Remove(filter, own.route.number) {
		own.filters--
	}
}

// endRoute has the filters of a Route removed that has left the routeTable.
func (s *State) endRoute(r *Route) {
	filters := s.routes.Load().filters
	s.node.RouteEnded(r, func(ctx context.Context) {
		for filter := range filtersOf(filters.From(""), r) {
			if ctx.Err() != nil {
				return
			}
			filters.Remove(filter, r.number)
		}
	})
}

// filtersOf returns the filters of those pairs that have a Route.
func filtersOf(pairs iter.Seq[chunks.Pair], r *Route) iter.Seq[string] {
	return func(yield func(string) bool) {
		for pair := range pairs {
			if pair.Member == r.number && !yield(pair.Filter) {
				return
			}
		}
	}
}

// RoutesVersion changes whenever a result of AppendRoutes may have changed.
type RoutesVersion struct {
	table   *routeTable
	filters uint64
}

// RoutesVersion returns the present RoutesVersion. It takes no lock.
func (s *State) RoutesVersion() RoutesVersion {
	t := s.routes.Load()
	return RoutesVersion{t, t.filters.Version()}
}

// AppendRoutes appends the Routes that are not shared and match a topic, each once. They include
// that of the applying node. It does not take the State's lock, and keeps nothing of topic.
func (s *State) AppendRoutes(routes []*Route, topic string) []*Route {
	before := len(routes)
	for {
		t := s.routes.Load()
		t.filters.Match(topic, func(pair chunks.Pair) bool {
			if r := t.byNumber[pair.Member]; r != nil && !slices.Contains(routes[before:], r) {
				routes = append(routes, r)
			}
			return true
		})
		// Otherwise Match may have missed both the new route of a successor, and the route of the
		// failed node that has ended since.
		if s.routes.Load() == t {
			return routes
		}
		routes = routes[:before]
	}
}

// routeView has all routes as they were at one moment.
type routeView struct {
	pairs     iter.Seq[chunks.Pair]
	byNumber  map[string]*Route
	groups    []*Route
	inherited []*Route
}

// viewRoutes returns a view of the present routes. The caller holds s.mu.
func (s *State) viewRoutes() *routeView {
	t := s.routes.Load()
	v := &routeView{
		pairs: t.filters.Snapshot(), byNumber: t.byNumber, inherited: slices.Clone(s.inherited),
	}
	for _, routes := range s.groups {
		for _, r := range routes {
			v.groups = append(v.groups, r)
		}
	}
	return v
}

// own is an iterator over the filters whose routes are not inherited. Those that are not shared
// come in order.
func (v *routeView) own(yield func(filter string, r *Route) bool) {
	for _, r := range v.groups {
		if !yield(r.Group, r) {
			return
		}
	}
	for pair := range v.pairs {
		if r := v.byNumber[pair.Member]; r != nil && len(r.heirs) == 0 && !yield(pair.Filter, r) {
			return
		}
	}
}

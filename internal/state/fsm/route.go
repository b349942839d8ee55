package fsm

import (
	"iter"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Route records that a node has subscribers for a filter. All filters of a node that are not shared
// have the same Route. A Route never changes, but is replaced.
type Route struct {
	Node    string
	Group   string // "$share/{ShareName}/{filter}"; "" for subscriptions that are not shared
	Members Members
	rank    uint64   // among the routes of a sticky group; see route_active.go
	number  string   // of a Route that is not shared; see route_index.go
	heirs   []string // see Heirs
}

// Members counts the members of a shared group on one node. For routes that are not shared, All is
// 1.
type Members struct {
	All     int
	Online  int
	Queuing int // disconnected members whose sessions keep messages of QoS 1 and 2
	// Period changes whenever the node has a new first member of a sticky group. It is 0 if no
	// member is connected, or the group is not sticky.
	Period uint64
}

// AnyFor reports whether one of the members could get a message.
func (m Members) AnyFor(qos packets.QoS) bool { return m.Online > 0 || (qos > 0 && m.Queuing > 0) }

func (m Members) append(b []byte) []byte {
	for _, n := range []int{m.All, m.Online, m.Queuing} {
		b = codec.AppendUint(b, uint64(n))
	}
	return b
}

func readMembers(r *codec.Reader) Members {
	return Members{All: int(r.Uint32()), Online: int(r.Uint32()), Queuing: int(r.Uint32())}
}

// RoutesCommand starts a command with the routes of a node. index is the membership index of the
// last failover whose sessions these routes include.
func RoutesCommand(index uint64) []byte { return codec.AppendUint(command(kindRoutes), index) }

// RoutesCommandWithPeriods is a RoutesCommand that includes Members.Period. Nodes propose this one,
// and only old logs have the other.
func RoutesCommandWithPeriods(index uint64) []byte {
	return codec.AppendUint(command(kindRoutesWithPeriods), index)
}

// AppendRoute adds a filter to a RoutesCommand. Members of zero remove the route.
func AppendRoute(cmd []byte, filter string, m Members) []byte {
	cmd = m.append(codec.AppendString(cmd, filter))
	if kind(cmd[1]) == kindRoutesWithPeriods && isShared(filter) {
		cmd = codec.AppendUint(cmd, m.Period)
	}
	return cmd
}

// readRoute reads what AppendRoute has added to a command of this kind.
func readRoute(r *codec.Reader, k kind) (filter string, m Members) {
	filter = r.String()
	m = readMembers(r)
	if k == kindRoutesWithPeriods && isShared(filter) {
		m.Period = r.Uint()
	}
	return filter, m
}

// applyRoutes updates the routes of a node. If the node has got sessions in a failover since it
// counted its subscribers, a lower count would be wrong. Then applyRoutes leaves the routes that
// may be affected as they are, and returns their filters as []string, so that the node proposes
// them again.
func (s *State) applyRoutes(node string, r *codec.Reader, k kind) any {
	s.mu.RLock()
	behind := r.Uint() < s.members[node].FailedOver
	s.mu.RUnlock()
	var left []string
	for r.More() {
		filter, m := readRoute(r, k)
		if r.Err() != nil {
			return r.Err()
		}
		if behind && (m.All == 0 || isShared(filter)) && s.HasRoute(node, filter) {
			left = append(left, filter)
			continue
		}
		s.SetRoute(node, filter, m)
	}
	if err := r.Err(); err != nil {
		return err
	}
	return left
}

const sharePrefix = "$share/"

func isShared(filter string) bool { return strings.HasPrefix(filter, sharePrefix) }

// HasRoute reports whether a node has subscribers for a filter.
func (s *State) HasRoute(node, filter string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if isShared(filter) {
		return s.groups[filter][node] != nil
	}
	own := s.unshared[node]
	return own != nil && s.routes.Load().filters.Has(filter, own.route.number)
}

// hasRoutes reports whether a node has subscribers for any filter. The caller holds s.mu.
func (s *State) hasRoutes(node string) bool {
	own := s.unshared[node]
	return own != nil && own.filters > 0 || len(s.groupRoutes(node)) > 0
}

// groupRoutes returns a node's routes of shared groups, sorted. The caller holds s.mu.
func (s *State) groupRoutes(node string) (list []*Route) {
	for _, routes := range s.groups {
		if r := routes[node]; r != nil {
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b *Route) int { return strings.Compare(a.Group, b.Group) })
	return list
}

// SetRoute updates the route of a node for a filter, which may start with $share.
func (s *State) SetRoute(node, filter string, m Members) {
	var rank uint64
	if isShared(filter) {
		s.mu.RLock()
		rank = s.rankOf(filter, node, m)
		s.mu.RUnlock()
	}
	s.setRoute(node, filter, m, rank)
}

func (s *State) setRoute(node, filter string, m Members, rank uint64) {
	if !isShared(filter) {
		s.setUnshared(node, filter, m.All > 0)
		return
	}
	share, ok, err := topics.ParseShare(filter)
	if !ok || err != nil {
		return
	}
	s.mu.Lock()
	routes := s.groups[filter]
	if routes == nil {
		routes = make(map[string]*Route)
		s.groups[filter] = routes
	}
	old := routes[node]
	var now *Route
	if m.All > 0 {
		now = &Route{Node: node, Group: filter, Members: m, rank: rank}
		routes[node] = now
	} else {
		delete(routes, node)
	}
	if len(routes) == 0 {
		delete(s.groups, filter)
	}
	s.mu.Unlock()
	if old != now {
		s.node.RouteChanged(share.Filter, old, now)
	}
}

// dropRoutes removes all routes of a node.
func (s *State) dropRoutes(node string) {
	s.mu.Lock()
	groups := s.groupRoutes(node)
	own := s.unshared[node]
	delete(s.unshared, node)
	s.publishRoutes()
	s.mu.Unlock()
	for _, r := range groups {
		s.setRoute(node, r.Group, Members{}, 0)
	}
	if own != nil && own.filters > 0 {
		s.endRoute(own.route)
	}
}

// RouteCounts returns the filters for which a node has subscribers. The values are the numbers of
// members for shared groups, and 1 otherwise.
func (s *State) RouteCounts(node string) map[string]int {
	counts := make(map[string]int)
	for filter, r := range s.routesOf(node) {
		counts[filter] = r.Members.All
	}
	return counts
}

// Routes returns the filters for which a node has subscribers, with those of shared groups, in
// order. It leaves out what the node has inherited. Any goroutine may call it, and the loop holds
// no lock. It gets the filters that the node had when the loop started.
func (s *State) Routes(node string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for filter := range s.routesOf(node) {
			if !yield(filter) {
				return
			}
		}
	}
}

// routesOf is Routes with the Route of each filter.
func (s *State) routesOf(node string) iter.Seq2[string, *Route] {
	return func(yield func(string, *Route) bool) {
		s.mu.RLock()
		groups := s.groupRoutes(node)
		unshared := new(Route)
		if own := s.unshared[node]; own != nil {
			unshared = own.route
		}
		pairs := s.routes.Load().filters.Snapshot()
		s.mu.RUnlock()
		for filter := range filtersOf(pairs, unshared) {
			for ; len(groups) > 0 && groups[0].Group < filter; groups = groups[1:] {
				if !yield(groups[0].Group, groups[0]) {
					return
				}
			}
			if !yield(strings.Clone(filter), unshared) {
				return
			}
		}
		for _, r := range groups {
			if !yield(r.Group, r) {
				return
			}
		}
	}
}

// Group returns the routes of a shared group, one for each node that has members, in no order. The
// State is locked during the loop, which must be short.
func (s *State) Group(name string) iter.Seq[*Route] {
	return func(yield func(*Route) bool) {
		s.mu.RLock()
		defer s.mu.RUnlock()
		for _, r := range s.groups[name] {
			if !yield(r) {
				return
			}
		}
	}
}

// GroupNames returns the shared groups of which any node has members.
func (s *State) GroupNames() (names []string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for name, routes := range s.groups {
		if len(routes) > 0 {
			names = append(names, name)
		}
	}
	return names
}

// HasGroup reports whether any node has members of a shared group.
func (s *State) HasGroup(name string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.groups[name]) > 0
}

// Pick returns the route of the node that gets a message for a shared group, nil if no member can
// get it. It does not consider the nodes in except. Nodes with connected members come before
// others. Among these, the choice is random, weighted by the number of members. random must return
// a number from 0 to n-1.
func (s *State) Pick(group string, qos packets.QoS, random func(n int) int,
	except ...string,
) *Route {
	s.mu.RLock()
	defer s.mu.RUnlock()
	weight := func(m Members) int { return m.Online }
	total := s.weigh(group, except, weight)
	if total == 0 && qos > 0 {
		weight = func(m Members) int { return m.Queuing }
		total = s.weigh(group, except, weight)
	}
	if total == 0 {
		return nil
	}
	at := random(total)
	for node, r := range s.groups[group] {
		if slices.Contains(except, node) {
			continue
		}
		at -= weight(r.Members)
		if at < 0 {
			return r
		}
	}
	return nil
}

// weigh returns the sum of the weights of all nodes that are not in except. The caller holds s.mu.
func (s *State) weigh(group string, except []string, weight func(Members) int) (total int) {
	for node, r := range s.groups[group] {
		if !slices.Contains(except, node) {
			total += weight(r.Members)
		}
	}
	return total
}

// Announced returns the filters in a RoutesCommand. It stops at the first one that is malformed.
func Announced(cmd []byte) iter.Seq2[string, Members] {
	return func(yield func(string, Members) bool) {
		r, err := record.Open(cmd)
		if err != nil {
			return
		}
		k := kind(r.Byte())
		if k != kindRoutes && k != kindRoutesWithPeriods {
			return
		}
		for r.Uint(); r.More(); {
			filter, m := readRoute(r, k)
			if r.Err() != nil || !yield(filter, m) {
				return
			}
		}
	}
}

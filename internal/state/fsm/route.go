package fsm

import (
	"iter"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Route records that a node has subscribers for a filter. All filters of a node that are not shared
// have the same Route. Its fields never change; a Route of a shared group is replaced.
type Route struct {
	Node    string
	Group   string // "$share/{ShareName}/{filter}"; "" for subscriptions that are not shared
	Members Members
	rank    uint64                   // among the routes of a sticky group; see route_active.go
	heirs   atomic.Pointer[[]string] // see Heirs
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

// RoutesCommand begins a command with the routes of a node. index is the membership index of the
// last failover whose sessions these routes include.
func RoutesCommand(index uint64) []byte { return codec.AppendUint(command(kindRoutes), index) }

// RoutesCommandWithPeriods is a RoutesCommand that includes Members.Period. It needs PeriodLevel.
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

func isShared(filter string) bool { return strings.HasPrefix(filter, "$share/") }

// HasRoute reports whether a node has subscribers for a filter.
func (s *State) HasRoute(node, filter string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.routes[node][filter] != nil
}

// SetRoute updates the route of a node for a filter, which may begin with $share.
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
	match, ok := matchOf(filter)
	if !ok {
		return
	}
	s.mu.Lock()
	s.view.routes[node].save(filter)
	old := s.routes[node][filter]
	var now *Route
	switch {
	case m.All == 0:
		s.dropRoute(filter, old)
	case isShared(filter):
		now = &Route{Node: node, Group: filter, Members: m, rank: rank}
		put(s.routes, node, filter, now)
		put(s.groups, filter, node, now)
	case old != nil:
		now = old
	default:
		now = s.unsharedRoute(node)
		put(s.routes, node, filter, now)
	}
	s.mu.Unlock()
	if old != now {
		s.node.RouteChanged(match, old, now)
	}
}

// matchOf returns a filter without "$share/{ShareName}/". It returns false if that part is invalid.
func matchOf(filter string) (match string, ok bool) {
	if !isShared(filter) {
		return filter, true
	}
	share, ok, err := topics.ParseShare(filter)
	return share.Filter, ok && err == nil
}

// unsharedRoute returns the Route of a node's filters that are not shared. The caller holds s.mu.
func (s *State) unsharedRoute(node string) *Route {
	r := s.unshared[node]
	if r == nil {
		r = &Route{Node: node, Members: Members{All: 1}}
		s.unshared[node] = r
	}
	return r
}

func put[V any](m map[string]map[string]V, outer, inner string, v V) {
	if m[outer] == nil {
		m[outer] = make(map[string]V)
	}
	m[outer][inner] = v
}

// dropRoute removes a route, which may be nil. The caller holds s.mu.
func (s *State) dropRoute(filter string, r *Route) {
	if r == nil {
		return
	}
	delete(s.routes[r.Node], filter)
	if r.Group == "" {
		return
	}
	delete(s.groups[r.Group], r.Node)
	if len(s.groups[r.Group]) == 0 {
		delete(s.groups, r.Group)
	}
}

// dropRoutes removes all routes of a node.
func (s *State) dropRoutes(node string) {
	s.mu.Lock()
	routes := s.routes[node]
	delete(s.routes, node)
	delete(s.unshared, node)
	for filter, r := range routes {
		s.dropRoute(filter, r)
	}
	s.mu.Unlock()
	for filter, r := range routes {
		match, _ := matchOf(filter)
		s.node.RouteChanged(match, r, nil)
	}
}

// RouteCounts returns the filters for which a node has subscribers. The values are the numbers of
// members for shared groups, and 1 otherwise.
func (s *State) RouteCounts(node string) map[string]int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	counts := make(map[string]int, len(s.routes[node]))
	for filter, r := range s.routes[node] {
		counts[filter] = r.Members.All
	}
	return counts
}

// Routes returns the filters for which a node has subscribers, with those of shared groups, in
// order. It leaves out what the node has inherited. Any goroutine may call it, and the loop holds
// no lock.
func (s *State) Routes(node string) iter.Seq[string] {
	return slices.Values(sortedNames(s.RouteCounts(node)))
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

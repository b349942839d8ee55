package fsm

import (
	"math"
	"slices"
)

// A sticky group has one active member in the cluster. On each node, the member that has been
// connected longest is the first one. The active member is the one that has been first on its node
// for the longest time.
//
// The replicated log decides which one that is, so no clock is needed. A node announces a new
// Members.Period whenever it has a new first member. Its route then gets a rank behind all other
// routes of the group, and keeps that rank for the period. So a member that returns is a standby,
// even if it was offline so briefly that its node never announced it as disconnected.
//
// In a log from before level 8, all periods and ranks are 0, and the names of the nodes decide.

// hasSameFirst reports whether the node has the same first member in m as in the route, which may
// be nil. A route without a period is from before format level 8.
func (r *Route) hasSameFirst(m Members) bool {
	return r != nil && r.Members.Online > 0 && m.Online > 0 &&
		(r.Members.Period == m.Period || r.Members.Period == 0)
}

// rankOf returns the rank for a node's new route. The caller holds s.mu.
func (s *State) rankOf(group, node string, m Members) uint64 {
	if old := s.groups[group][node]; old.hasSameFirst(m) {
		return old.rank
	}
	ranked := m.Period != 0
	var last uint64
	for _, r := range s.groups[group] {
		// A node that has just started may not know the level yet, and announce no period.
		ranked = ranked || r.Members.Period != 0
		last = max(last, r.rank)
	}
	if !ranked || m.Online == 0 {
		return 0
	}
	return last + 1
}

// precedes reports whether the route comes before that of another node.
func (r *Route) precedes(rank uint64, node string) bool {
	return r.rank < rank || r.rank == rank && r.Node < node
}

// FirstOnline returns the first route of a sticky group that has a connected member, or nil. It
// does not consider the nodes in except.
func (s *State) FirstOnline(group string, except ...string) *Route {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.firstOnline(group, except...)
}

func (s *State) firstOnline(group string, except ...string) (first *Route) {
	for node, r := range s.groups[group] {
		if r.Members.Online == 0 || slices.Contains(except, node) {
			continue
		}
		if first == nil || r.precedes(first.rank, first.Node) {
			first = r
		}
	}
	return first
}

// ActiveNode returns the node that has the active member of a sticky group, or "" if no member is
// connected. here is what the node self has at present, which it may not have announced yet.
func (s *State) ActiveNode(group, self string, here Members) string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	rank := uint64(math.MaxUint64)
	if own := s.groups[group][self]; own.hasSameFirst(here) {
		rank = own.rank
	}
	other := s.firstOnline(group, self)
	switch {
	case other != nil && other.precedes(rank, self):
		return other.Node
	case here.Online > 0:
		return self
	}
	return ""
}

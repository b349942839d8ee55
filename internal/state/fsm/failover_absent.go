package fsm

import (
	"iter"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// Most sessions of a large fleet belong to clients that are absent. If the entry that evicts a node
// moved the routes of each of them, the log would stand still for seconds. So that entry only names
// their new owners. The routes of the failed node stay as they are, and its successors inherit
// them: a message that matches one goes to all heirs, and each gives it to its own sessions.
//
// A successor restores these sessions in the background (node/failover_absent.go), and announces
// their routes like any others. Then it proposes AnnouncedCommand, and is no heir any more. The
// routes of the failed node are removed after the last heir.
//
// A node that restarts keeps its routes, so nothing is inherited. It restores its sessions in the
// background too, which only that node needs to know.
//
// If the nodes share a store, the State does not know who has disconnected. All clients of the
// failed node then count as absent, unless a will or a shared group depends on their sessions.

// AbsentLevel is the format level that has introduced inherited routes.
const AbsentLevel = 6

// AllAbsentLevel is the format level from which a failover defers the sessions of absent clients
// with any store, and however few they are. Before, they must be in the State, and more than
// fewAbsent.
const AllAbsentLevel, fewAbsent = 7, 256

// Got returns the stored sessions that a node has got in the failover at a membership index and
// still owns, in the order of their ClientIDs. They include FailoverPlan.Sessions. Any goroutine
// may call it, and the loop holds no lock. It may get a session as it was when the loop began. A
// FailoverSession and its Stored are valid until the next one; their fields stay valid.
func (s *State) Got(node string, index uint64) iter.Seq[*FailoverSession] {
	return func(yield func(*FailoverSession) bool) {
		var ids []string
		s.mu.RLock()
		for id, p := range s.placements.all() {
			if p.Owner == node && p.FailoverIndex == index {
				ids = append(ids, id)
			}
		}
		s.mu.RUnlock()
		slices.Sort(ids)
		for _, id := range ids {
			in := s.Stored(node, id)
			if in != nil && in.Placement.FailoverIndex == index {
				in.Served = in.Stored.servedBefore(index)
				if !yield(in) {
					return
				}
			}
		}
	}
}

// inheritance has the routes of a failed node that are not shared.
type inheritance struct {
	route   *Route
	filters map[string]*Route // its values are route; it never changes
	heirs   []string          // the same as route.Heirs; it is replaced, and never changed
}

// Heirs returns the nodes that get the messages for the route of a failed node. inherited is false
// if the route leads to its own Node.
func (r *Route) Heirs() (nodes []string, inherited bool) {
	heirs := r.heirs.Load()
	if heirs == nil {
		return nil, false
	}
	return *heirs, true
}

func (in *inheritance) setHeirs(nodes []string) {
	in.heirs = nodes
	in.route.heirs.Store(&nodes)
}

// isAbsent reports whether the client of a session is away, and no shared group depends on the
// session. sess may be nil.
func (sess *Session) isAbsent() bool {
	if sess == nil || sess.claimed != 0 || sess.DisconnectedAt == 0 || sess.Expiry == 0 ||
		sess.spooled != nil && len(sess.spooled.sums.Groups) > 0 {
		return false
	}
	return !sess.Subscriptions.hasShared() && !hasGroupEntry(sess.Entries)
}

// countsAsAbsent reports whether a failover may defer a client's session. The caller holds s.mu.
func (s *State) countsAsAbsent(id string) bool {
	sess := s.session(id)
	if s.sharesStore() {
		return sess != nil && sess.Expiry > 0 && !sess.Subscriptions.hasShared()
	}
	return sess.isAbsent()
}

// noteAbsence records in the placement of a client whether its session is absent. A failover then
// need not look that session up, which would take most of its time. Whatever can end the absence
// must set the placement or call noteAbsence. The caller holds s.mu.
func (s *State) noteAbsence(id string) {
	p, ok := s.placements.plain[id]
	if ok && !p.hasSession() && p.knownAbsent != s.session(id).isAbsent() {
		p.knownAbsent = !p.knownAbsent
	}
}

// mayChangeAbsence reports whether Changes can begin or end the absence of their session.
func (c *Changes) mayChangeAbsence() bool {
	return c.Meta != nil || c.Forget || len(c.Subscriptions) > 0 || hasGroupEntry(c.Entries)
}

func hasGroupEntry(entries []session.Entry) bool {
	return slices.ContainsFunc(entries, func(e session.Entry) bool { return e.Share != "" })
}

// IsAway reports whether the State has a client's session, and knows when the client has
// disconnected.
func (s *State) IsAway(clientID string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sess := s.session(clientID)
	return sess != nil && sess.claimed == 0 && sess.DisconnectedAt != 0
}

// AppendFilters appends the filters of a client's stored subscriptions.
func (s *State) AppendFilters(filters []string, clientID string) []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if sess := s.session(clientID); sess != nil {
		filters = slices.AppendSeq(filters, sess.Subscriptions.Filters())
	}
	return filters
}

// hasManyAbsent reports whether a node has more than fewAbsent sessions of absent clients. The
// caller holds s.mu.
func (s *State) hasManyAbsent(node string) bool {
	n := 0
	for id, p := range s.placements.plain {
		if p.role.owner == node && s.session(id).isAbsent() {
			n++
		}
		if n > fewAbsent {
			return true
		}
	}
	return false
}

// defersAbsent reports whether a failover leaves the sessions of absent clients for later. The
// caller holds s.mu.
func (s *State) defersAbsent(plan *FailoverPlan) bool {
	switch {
	case len(plan.candidates) == 0:
		return false
	case s.sharesStore(): // the next Restorer reads all its sessions anyway
		return plan.Level >= AllAbsentLevel && s.store.Restored
	case plan.Level == AbsentLevel:
		return s.hasManyAbsent(plan.Failed)
	}
	return plan.Level >= AllAbsentLevel
}

// reassignAbsent gives the sessions of absent clients to their successors, if the plan defers them.
// It returns the other clients of the failed node that have a plainPlacement. The caller holds
// s.mu.
func (s *State) reassignAbsent(index uint64, plan *FailoverPlan) (others []string) {
	defers := s.defersAbsent(plan)
	bounds := s.shareBounds(plan)
	roles := make(map[*role][]*role) // by the role before, for each candidate
	hasFailed := func(r *role) bool { return r.owner == plan.Failed || r.node == plan.Failed }
	for id, p := range s.placements.plainWhere(hasFailed) {
		if plan.Successor == plan.Failed && p.role.owner == plan.Failed && p.hasSession() &&
			(plan.Failed != plan.self || s.defersOwn(plan)) {
			// Its owner has restarted. reassignClient would change nothing but the role either.
			if roles[p.role] == nil {
				roles[p.role] = s.rolesAfterFailover(index, plan, p)
			}
			s.placements.view.save(id)
			p.role = roles[p.role][0]
			plan.HasAbsent = plan.Failed == plan.self
			continue
		}
		if !defers || p.role.owner != plan.Failed || !p.knownAbsent && !s.countsAsAbsent(id) {
			others = append(others, id)
			continue
		}
		plan.deferred = true
		if roles[p.role] == nil {
			roles[p.role] = s.rolesAfterFailover(index, plan, p)
		}
		s.placements.view.save(id)
		candidate, _ := slices.BinarySearch(bounds, 1+spread(p.epoch, index, bounds[len(bounds)-1]))
		p.role = roles[p.role][candidate]
		if plan.Routes[p.role.owner] == nil {
			plan.Routes[p.role.owner] = make(map[string]int)
		}
		plan.HasAbsent = plan.HasAbsent || p.role.owner == plan.self
	}
	return others
}

// defersOwn reports whether the applying node has restarted, and may leave the sessions of absent
// clients for later. The caller holds s.mu.
func (s *State) defersOwn(plan *FailoverPlan) bool {
	return plan.Failed == plan.self && (!s.sharesStore() || s.store.Restored)
}

// shareBounds returns the running sums of the candidates' shares of the absent sessions. From
// AllAbsentLevel on, a share is what the candidate lacks of an even distribution. Absent clients do
// not move by themselves, so equal shares would let a rolling restart gather them on one node. The
// caller holds s.mu.
func (s *State) shareBounds(plan *FailoverPlan) (bounds []int) {
	owned := make([]int, len(plan.candidates))
	all := 0
	if plan.Level >= AllAbsentLevel && len(plan.candidates) > 1 {
		all = len(s.placements.plain)
		stays := func(r *role) bool { return r.owner != plan.Failed }
		for _, p := range s.placements.plainWhere(stays) {
			if i := slices.Index(plan.candidates, p.role.owner); i >= 0 {
				owned[i]++
			}
		}
	}
	sum := 0
	for _, has := range owned {
		sum += 1 + max(0, all/len(owned)-has)
		bounds = append(bounds, sum)
	}
	return bounds
}

// spread returns a number below n for the epoch of a claim. It differs from one failover to the
// next. A hash of the ClientID would give all sessions that a node has got in an earlier failover
// to the same successor.
func spread(epoch, index uint64, n int) int {
	const goldenRatio = 0x9e3779b97f4a7c15 // of 2^64
	h := (epoch + index<<32) * goldenRatio
	h = (h ^ h>>32) * goldenRatio
	return int(h >> 32 % uint64(n))
}

// rolesAfterFailover returns the role that an absent client gets with each candidate. The caller
// holds s.mu.
func (s *State) rolesAfterFailover(index uint64, plan *FailoverPlan, p *plainPlacement,
) (roles []*role) {
	now := p.expand(new(Placement))
	now.Node = ""
	now.recordFailover(index)
	for _, name := range plan.Candidates() {
		now.Owner = name
		roles = append(roles, s.placements.shareRole(now))
	}
	return roles
}

// bequeathRoutes makes the successors of a failed node the heirs of what that node had inherited.
// If the plan has deferred sessions, they also inherit the node's own routes that are not shared.
func (s *State) bequeathRoutes(plan *FailoverPlan) {
	successors := plan.Successors()
	s.mu.Lock()
	for i := range s.inherited {
		in := &s.inherited[i]
		if slices.Contains(in.heirs, plan.Failed) {
			heirs := slices.Concat(without(in.heirs, plan.Failed), successors)
			slices.Sort(heirs)
			in.setHeirs(slices.Compact(heirs))
		}
	}
	if !plan.deferred || len(s.routes[plan.Failed]) == 0 {
		s.mu.Unlock()
		return
	}
	in := inheritance{route: s.unsharedRoute(plan.Failed), filters: s.routes[plan.Failed]}
	delete(s.routes, plan.Failed)
	for group, routes := range s.groups {
		if r := routes[plan.Failed]; r != nil {
			s.view.routes[plan.Failed].save(group)
			delete(in.filters, group)
			put(s.routes, plan.Failed, group, r)
		}
	}
	in.setHeirs(successors)
	s.inherited = append(s.inherited, in)
	s.mu.Unlock()
	if plan.Failed == plan.self { // a node has no use for its own routes until they lead to others
		for filter := range in.filters {
			s.node.RouteChanged(filter, nil, in.route)
		}
	}
}

func without(names []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == name })
}

// IsHeir reports whether a node gets the messages for routes of a failed node.
func (s *State) IsHeir(node string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.ContainsFunc(s.inherited, func(in inheritance) bool {
		return slices.Contains(in.heirs, node)
	})
}

// AnnouncedCommand returns the command of a node that has announced the routes of all sessions that
// it has got up to a membership index. It has no effect if the node has got more since.
func AnnouncedCommand(index uint64) []byte {
	return codec.AppendUint(command(kindAnnounced), index)
}

func (s *State) applyAnnounced(node string, r *codec.Reader) any {
	index := r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	s.mu.Lock()
	if index < s.members[node].FailedOver {
		s.mu.Unlock()
		return nil
	}
	var left, ended []inheritance
	for _, in := range s.inherited {
		in.setHeirs(without(in.heirs, node))
		if len(in.heirs) > 0 {
			left = append(left, in)
		} else {
			ended = append(ended, in)
		}
	}
	s.inherited = left
	s.mu.Unlock()
	for _, in := range ended {
		s.node.InheritanceEnded(in.route, maps.Keys(in.filters))
	}
	return nil
}

// write writes the records of a snapshot.
func (in *inheritance) write(out *streamWriter) {
	b := codec.AppendString([]byte{snapInheritance}, in.route.Node)
	for _, name := range in.heirs {
		b = codec.AppendString(b, name)
	}
	out.put(b)
	for filter := range in.filters {
		b = codec.AppendString(append(b[:0], snapInheritedFilter), filter)
		out.put(b)
	}
}

// restoreInheritance restores a record that inheritance.write has written.
func (s *State) restoreInheritance(kind byte, r *codec.Reader) error {
	name := r.String()
	s.mu.Lock()
	if kind == snapInheritance {
		defer s.mu.Unlock()
		in := inheritance{
			route: &Route{Node: name, Members: Members{All: 1}}, filters: make(map[string]*Route),
		}
		var heirs []string
		for r.More() {
			heirs = append(heirs, r.String())
		}
		in.setHeirs(heirs)
		s.inherited = append(s.inherited, in)
		return r.Err()
	}
	if len(s.inherited) == 0 || r.Err() != nil {
		s.mu.Unlock()
		r.Fail()
		return r.Err()
	}
	in := s.inherited[len(s.inherited)-1]
	in.filters[name] = in.route
	s.mu.Unlock()
	s.node.RouteChanged(name, nil, in.route)
	return nil
}

package fsm

import (
	"iter"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// If the entry that evicts a node moved each client of a large fleet and its routes, the log would
// stand still for seconds. So that entry defers the sessions: it only changes their roles, which
// name their owners and who publishes their wills. The routes of the failed node stay as they are,
// and its successors inherit them: a message that matches one goes to all heirs, and each gives it
// to its own sessions. The clients that were connected to the failed node are offline from then on.
//
// A successor finds these sessions with Got, and announces their routes like any others. Then it
// proposes AnnouncedCommand, and is no heir any more. The routes of the failed node are removed
// after the last heir.
//
// A node that restarts keeps its routes, so nothing is inherited. It finds its sessions with Got
// too, which only that node needs to know.
//
// A session is not deferred if a shared group depends on it, or if its client is just moving.

// The format levels that have changed the eviction of a node.
const (
	// AbsentLevel has introduced inherited routes, for many sessions in the State.
	AbsentLevel = 6
	// AllAbsentLevel defers the sessions of offline clients with any store, however few they are.
	AllAbsentLevel = 7
	// BucketLevel gives these sessions to the successors in whole buckets; see bucketOf.
	BucketLevel = 8
	// ConnectedLevel does so also for connected clients, and for wills.
	ConnectedLevel = 10
)

// Got returns the stored sessions that a node has got in the failover at a membership index and
// still owns, in the order of their ClientIDs from first on. They include FailoverPlan.Sessions.
// Any goroutine may call it, and the loop holds no lock. It gets the sessions as they were when it
// started, and may keep them.
func (s *State) Got(node string, index uint64, first string) iter.Seq[*FailoverSession] {
	return func(yield func(*FailoverSession) bool) {
		isGot := func(r *role) bool { return r.owner == node && r.failoverIndex == index }
		for id, c := range s.view().from(first, isGot) {
			p := c.placement
			if p == nil || c.session == nil || p.Owner != node || p.FailoverIndex != index {
				continue
			}
			in := &FailoverSession{
				ClientID: strings.Clone(id), Stored: new(*c.session), Placement: *p,
				Served: c.session.servedBefore(index),
			}
			detach(&in.Placement, in.Stored)
			in.Stored.shareCreator(&in.Placement)
			if !yield(in) {
				return
			}
		}
	}
}

// GotOne returns one of the sessions of Got as it is now, or nil if it is not among them.
func (s *State) GotOne(node string, index uint64, clientID string) *FailoverSession {
	in := s.Stored(node, clientID)
	if in == nil || in.Placement.FailoverIndex != index {
		return nil
	}
	in.Served = in.Stored.servedBefore(index)
	return in
}

// hasGroupEntries reports whether the session has messages of a shared group.
func (sess *Session) hasGroupEntries() bool {
	return sess.spooled != nil && len(sess.spooled.sums.Groups) > 0 ||
		slices.ContainsFunc(sess.Entries, func(e session.Entry) bool { return e.Share != "" })
}

// canDefer reports whether a failover may defer a session, which may be nil. The caller holds s.mu,
// as for the other unexported methods that concern sessions.
func (s *State) canDefer(p *Placement, sess *Session) bool {
	return sess != nil && sess.Expiry > 0 && p.Owner != "" && p.isSettled() &&
		!sess.Subscriptions.hasShared() && (s.sharesStore() || !sess.hasGroupEntries())
}

// countsAsAbsent is canDefer below ConnectedLevel. If the nodes share a store, the State does not
// know who has disconnected.
func (s *State) countsAsAbsent(p *Placement, sess *Session) bool {
	return p.isPlain() && s.canDefer(p, sess) &&
		(s.sharesStore() || sess.claimed == 0 && sess.DisconnectedAt != 0)
}

// isDeferrable reports whether an eviction may defer a client that has structs. The same holds for
// records, so it does not matter which clients a node has packed.
func (s *State) isDeferrable(plan *FailoverPlan, id string, p *Placement) bool {
	switch {
	case p.Owner != plan.Failed:
		return false
	case plan.Level < ConnectedLevel:
		return s.countsAsAbsent(p, s.sessions[id])
	}
	return s.canDefer(p, s.sessions[id])
}

// IsAway reports whether the State has a client's session, and knows when the client has
// disconnected.
func (s *State) IsAway(clientID string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sess := s.session(clientID)
	return sess != nil && sess.claimed == 0 && sess.DisconnectedAt != 0
}

// AppendFilters appends the filters of a client's stored subscriptions, in order.
func (s *State) AppendFilters(filters []string, clientID string) []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if sess := s.session(clientID); sess != nil {
		filters = slices.AppendSeq(filters, sess.Subscriptions.Filters())
	}
	return filters
}

// defersAbsent reports whether an eviction leaves the sessions of offline clients for later.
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

// defersOwn reports whether the applying node has restarted, and may leave the sessions of offline
// clients for later.
func (s *State) defersOwn(plan *FailoverPlan) bool {
	return plan.Failed == plan.self && (!s.sharesStore() || s.store.Restored)
}

// deferTo records that a node gets a session that is not among Sessions.
func (plan *FailoverPlan) deferTo(owner string) {
	plan.deferred = true
	plan.HasAbsent = plan.HasAbsent || owner == plan.self
	if plan.Routes[owner] == nil {
		plan.Routes[owner] = make(map[string]int)
	}
}

// ownerChoice returns the new owner of a session that an eviction defers.
type ownerChoice func(id string, p *Placement) string

// reassignRecords gives the records of a failed node to its successors, or unpacks them if the plan
// cannot defer them. It returns nil unless it is an eviction that defers sessions.
func (s *State) reassignRecords(index uint64, plan *FailoverPlan) ownerChoice {
	if plan.Successor == plan.Failed && (plan.Failed != plan.self || s.defersOwn(plan)) {
		s.reassignRoles(index, plan, func(uint8) string { return plan.Failed })
		return nil
	}
	if plan.Level < ConnectedLevel {
		s.unpackAll(func(r *role) bool { return r.names(plan.Failed) && !r.has(absentTrait) })
	}
	switch {
	case !s.defersAbsent(plan):
		s.unpackAll(func(r *role) bool { return r.names(plan.Failed) })
		return nil
	case plan.Level < BucketLevel:
		return s.reassignByEpoch(index, plan)
	}
	owners := s.distributeBuckets(plan)
	s.reassignRoles(index, plan, func(bucket uint8) string { return owners[bucket] })
	return func(id string, _ *Placement) string { return owners[bucketOf(id)] }
}

// reassignRoles gives each record of a failed node to the successor for its bucket. ownerOf names
// that for the stored sessions.
func (s *State) reassignRoles(index uint64, plan *FailoverPlan, ownerOf func(bucket uint8) string) {
	for number, r := range s.records.roles.items {
		if r.records == 0 || !r.names(plan.Failed) {
			continue
		}
		successor := plan.successorOfBucket(r.bucket)
		if r.has(storedTrait) {
			successor = ownerOf(r.bucket)
		}
		s.changeRole(uint32(number), s.failedOver(r, index, plan, successor))
	}
}

const buckets = 256

// bucketOf returns the bucket of a client. It is part of the format, since it decides the owner.
func bucketOf(clientID string) uint8 {
	h := hashOf(clientID)
	return uint8(h ^ h>>8 ^ h>>16 ^ h>>24)
}

// distributeBuckets returns who gets the deferred sessions of a failed node in each bucket: the
// candidate that owns the fewest stored sessions by then. Offline clients do not move by
// themselves, so equal shares would let a rolling restart gather them on one node.
func (s *State) distributeBuckets(plan *FailoverPlan) (owners [buckets]string) {
	var sizes [buckets]int
	owned := make(map[string]int)
	for _, r := range s.records.roles.items {
		if !r.has(storedTrait) {
			continue
		}
		owned[r.owner] += r.records
		if r.owner == plan.Failed {
			sizes[r.bucket] += r.records
		}
	}
	for id, p := range s.placements {
		if s.sessions[id] != nil {
			owned[p.Owner]++
		}
		if s.isDeferrable(plan, id, p) {
			sizes[bucketOf(id)]++
		}
	}
	byOwned := func(a, b string) int { return owned[a] - owned[b] }
	for bucket, size := range &sizes {
		owners[bucket] = slices.MinFunc(plan.candidates, byOwned) // the first among equals
		owned[owners[bucket]] += size
	}
	return owners
}

// Heirs returns the nodes that get the messages for the route of a failed node. inherited is false
// if the route leads to its own Node.
func (r *Route) Heirs() (nodes []string, inherited bool) { return r.heirs, len(r.heirs) > 0 }

// withHeirs returns a Route that takes the place of r for all its filters.
func (r *Route) withHeirs(heirs []string) *Route {
	now := *r
	now.heirs = heirs
	return &now
}

// bequeathRoutes makes the successors of a failed node the heirs of what that node had inherited.
// If the plan has deferred sessions, they also inherit the node's own routes that are not shared.
func (s *State) bequeathRoutes(plan *FailoverPlan) {
	successors := plan.Successors()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, r := range s.inherited {
		if slices.Contains(r.heirs, plan.Failed) {
			heirs := slices.Concat(without(r.heirs, plan.Failed), successors)
			slices.Sort(heirs)
			s.inherited[i] = r.withHeirs(slices.Compact(heirs))
		}
	}
	if plan.deferred && s.hasRoutes(plan.Failed) {
		s.inherited = append(s.inherited, s.ownRoute(plan.Failed).route.withHeirs(successors))
		delete(s.unshared, plan.Failed)
	}
	s.publishRoutes()
}

func without(names []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == name })
}

// IsHeir reports whether a node gets the messages for routes of a failed node.
func (s *State) IsHeir(node string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.ContainsFunc(s.inherited, func(r *Route) bool {
		return slices.Contains(r.heirs, node)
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
	var left, ended []*Route
	for _, route := range s.inherited {
		if heirs := without(route.heirs, node); len(heirs) > 0 {
			left = append(left, route.withHeirs(heirs))
		} else {
			ended = append(ended, route)
		}
	}
	s.inherited = left
	s.publishRoutes()
	s.mu.Unlock()
	for _, route := range ended {
		s.endRoute(route)
	}
	return nil
}

// restoreInheritance restores a record of writeRoutes. The caller holds s.mu.
func (s *State) restoreInheritance(kind byte, r *codec.Reader) {
	name := r.String()
	switch {
	case kind == snapInheritance:
		route := s.newRoute(name)
		for r.More() {
			route.heirs = append(route.heirs, r.String())
		}
		if len(route.heirs) == 0 {
			r.Fail()
		}
		s.inherited = append(s.inherited, route)
		s.publishRoutes()
	case len(s.inherited) == 0:
		r.Fail()
	case r.Err() == nil:
		s.routes.Load().filters.Add(name, s.inherited[len(s.inherited)-1].number, "")
	}
}

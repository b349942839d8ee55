package fsm

import (
	"context"
	"hash/fnv"
	"iter"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// FailoverPlan distributes the sessions, wills and routes of a failed node among the other nodes,
// its successors. The steps are
//
//	plan := s.PlanFailover(failed, successor) // plan.Candidates may become successors
//	s.ReassignSessions(index, plan, self)     // the sessions for self are in plan.Sessions
//	s.ReassignRoutes(plan)
//
// Between the steps, the node that applies them can make sure that messages in flight arrive in
// order.
type FailoverPlan struct {
	Failed string
	// Successor gets everything that belongs to no session, and all sessions if there are no other
	// successors. A node that has restarted at once is its own Successor.
	Successor  string
	candidates []string // sorted; nil if the Successor gets everything
	recorded   bool     // the failure is recorded already
	// Routes has, for each successor and TopicFilter, how many of its new sessions have subscribed.
	Routes map[string]map[string]int
	// Sessions are those that the applying node must restore.
	Sessions []FailoverSession

	// Level is the format level of the cluster. It decides whether ReassignSessions leaves
	// sessions out of Routes and Sessions; see failover_absent.go.
	Level int
	// HasAbsent is set if the applying node may have got sessions in that way; see State.Got.
	HasAbsent bool
	// Sweep is nil, or the applying node calls it on another goroutine; see failover_ended.go.
	Sweep func(context.Context)

	deferred bool            // some node gets sessions in that way
	hasEnded bool            // sessions in records have ended; see failover_ended.go
	self     string          // the applying node
	inUse    map[uint64]bool // see recordFailover
}

// FailoverSession is a session that a node must restore.
type FailoverSession struct {
	ClientID  string
	Stored    *Session // must not be changed
	Placement Placement
	// Served is the epoch of the last claim with which the failed node served the client, 0 if the
	// client had disconnected since.
	Served uint64
	// Paged describes the entries that stay in the store, and are not among Stored.Entries.
	// Reroutable has those of them whose messages may still be on their way to the failed node.
	// Both may be nil.
	Paged      *session.Paged
	Reroutable iter.Seq[*session.Entry]
	// NothingRerouted is set if no node has a message that was on its way to the failed one.
	NothingRerouted bool
	// IsIncomplete is set if the shared store may lack a part of Stored.
	IsIncomplete bool

	Backlog Backlog // only from a shared store
}

// MayGetCopies reports whether a message of these entries may arrive again. One of a shared group
// may also come from the queue of another member.
func (f *FailoverSession) MayGetCopies(paged *session.Paged) bool {
	return !f.NothingRerouted || len(paged.Groups) > 0
}

// PlanFailover returns the FailoverPlan for a failed node.
func (s *State) PlanFailover(failed, successor string) *FailoverPlan {
	s.mu.RLock()
	defer s.mu.RUnlock()
	plan := &FailoverPlan{
		Failed: failed, Successor: successor, Routes: map[string]map[string]int{successor: {}},
	}
	if failed == successor || !s.isMember(successor) {
		return plan
	}
	for _, name := range sortedNames(s.members) {
		if name != failed {
			plan.candidates = append(plan.candidates, name)
		}
	}
	return plan
}

// PlanRejoin returns the FailoverPlan for a node that has rejoined. The node gets back what had no
// successor.
func (s *State) PlanRejoin(node string) *FailoverPlan {
	return &FailoverPlan{
		Failed: node, Successor: node, recorded: true, Routes: map[string]map[string]int{node: {}},
	}
}

// SuccessorOf returns the node that gets the session of a client, unless the plan defers it.
func (plan *FailoverPlan) SuccessorOf(clientID string) string {
	if len(plan.candidates) == 0 {
		return plan.Successor
	}
	return plan.candidates[hashOf(clientID)%uint32(len(plan.candidates))]
}

// successorOfBucket returns the node that publishes the wills of the clients in a bucket that have
// no stored session, from ConnectedLevel on.
func (plan *FailoverPlan) successorOfBucket(bucket uint8) string {
	if len(plan.candidates) == 0 {
		return plan.Successor
	}
	return plan.candidates[int(bucket)%len(plan.candidates)]
}

func hashOf(clientID string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(clientID))
	return h.Sum32()
}

// addRoutes records the routes of a session that a successor gets.
func (plan *FailoverPlan) addRoutes(successor string, sess *Session) {
	if plan.Routes[successor] == nil {
		plan.Routes[successor] = make(map[string]int)
	}
	for filter := range sess.Subscriptions.Filters() {
		plan.Routes[successor][filter]++
	}
}

// Candidates returns the names of the nodes that may get sessions.
func (plan *FailoverPlan) Candidates() []string {
	if len(plan.candidates) == 0 {
		return []string{plan.Successor}
	}
	return plan.candidates
}

// Successors returns the names of the nodes that get sessions, sorted.
func (plan *FailoverPlan) Successors() []string { return sortedNames(plan.Routes) }

// ReassignSessions gives the sessions and wills of a failed node to its successors, at a membership
// index. Sessions that are not stored end. self is the node that applies this.
func (s *State) ReassignSessions(index uint64, plan *FailoverPlan, self string) {
	s.mu.Lock()
	if s.store.Restorer == plan.Failed {
		s.store.Restorer = plan.Successor
	}
	plan.self = self
	plan.inUse = s.failoversInUse(plan.Failed)
	s.packRecentOf(plan.Failed) // so that a small cluster fails over in the same way as a large one
	choose := s.reassignRecords(index, plan)
	for id, p := range s.placements {
		if choose != nil && s.isDeferrable(plan, id, p) {
			s.deferClient(index, plan, id, choose(id, p))
		} else {
			s.reassignClient(index, plan, id, p)
		}
	}
	s.packChanged()
	s.beginSweep(plan)
	successors := plan.Successors()
	s.passBroadcastsOn(plan.Failed, index, successors)
	for _, name := range successors {
		if m, is := s.members[name]; is {
			m.FailedOver = index
			s.members[name] = m
		}
	}
	if !plan.recorded {
		s.recordFailure(plan.Failed, Failure{Successors: successors, Index: index})
	}
	if len(plan.candidates) == 0 {
		for _, r := range s.groupRoutes(plan.Failed) {
			plan.Routes[plan.Successor][r.Group] = r.Members.All
		}
	}
	s.mu.Unlock()
	if len(plan.candidates) == 0 && plan.Successor != plan.Failed { // the successor is no member
		plan.Routes[plan.Successor] = s.RouteCounts(plan.Failed)
	}
}

// deferClient gives a deferred session that is no record to a successor, with its will. The caller
// holds s.mu.
func (s *State) deferClient(index uint64, plan *FailoverPlan, id, successor string) {
	now := *s.placements[id]
	if now.Successor != "" || now.Node != "" && now.Will != nil {
		now.Successor = successor
	}
	now.Node = ""
	now.Owner = successor
	now.recordFailover(index, plan.inUse)
	s.setPlacement(id, &now)
	if plan.Level >= ConnectedLevel && s.sessions[id].claimed != 0 {
		s.mutableSession(id).markOwnerFailed()
	}
	plan.deferTo(successor)
}

// reassignClient is ReassignSessions for one client. The caller holds s.mu.
func (s *State) reassignClient(index uint64, plan *FailoverPlan, id string, p *Placement) {
	isDue := slices.ContainsFunc(p.Due, func(d DueWill) bool { return d.Node == plan.Failed })
	if !isDue && p.Node != plan.Failed && p.Owner != plan.Failed && p.Successor != plan.Failed {
		return
	}
	successor := plan.SuccessorOf(id)
	if plan.Level >= ConnectedLevel && s.sessions[id] == nil {
		successor = plan.successorOfBucket(bucketOf(id))
	}
	now := *p
	if isDue {
		now.Due = slices.Clone(p.Due)
		for i := range now.Due {
			if d := &now.Due[i]; d.Node == plan.Failed {
				d.Node = successor
				d.FailedOver = true
			}
		}
	}
	if p.Successor == plan.Failed {
		now.Successor = successor
	}
	if p.Node == plan.Failed {
		now.Node = ""
		switch {
		case p.isConnecting():
			now.Will = nil
		case p.Will != nil && p.Successor == "":
			now.Successor = successor
		}
	}
	if p.Owner == plan.Failed {
		now.Owner = ""
		if sess := s.mutableSession(id); sess != nil {
			served := sess.claimed
			sess.markOwnerFailed()
			if now.Node == successor && !sess.HasEnded() {
				// The successor serves the client without another claim.
				sess.claim(now.Epoch, index)
			}
			now.Owner = successor
			now.recordFailover(index, plan.inUse)
			switch {
			case successor != plan.self:
				plan.addRoutes(successor, sess)
			case s.canDefer(p, sess) && s.defersOwn(plan):
				plan.HasAbsent = true
			default:
				plan.addRoutes(successor, sess)
				plan.Sessions = append(plan.Sessions,
					FailoverSession{
						ClientID: id, Stored: s.freeze(sess), Placement: now, Served: served,
					})
			}
		} else {
			s.Delivered.EndAll(id, s.now())
		}
	}
	s.setPlacement(id, &now)
}

// ReassignRoutes gives each successor the routes of its new sessions, and removes the routes of the
// failed node. The successors correct their routes soon after. A node that is its own successor
// keeps its routes.
func (s *State) ReassignRoutes(plan *FailoverPlan) {
	if plan.Failed == plan.Successor {
		return
	}
	for _, successor := range plan.Successors() {
		for filter, members := range plan.Routes[successor] {
			s.reassignRoute(successor, filter, members)
		}
	}
	s.bequeathRoutes(plan)
	s.dropRoutes(plan.Failed)
}

func (s *State) reassignRoute(successor, filter string, members int) {
	m := Members{All: 1}
	if isShared(filter) {
		m = Members{}
		s.mu.RLock()
		if own := s.groups[filter][successor]; own != nil {
			m = own.Members
		}
		s.mu.RUnlock()
		m.All += members
		m.Queuing += members
	}
	s.SetRoute(successor, filter, m)
}

// Failure records that a node has failed. A node may fail several times. A message that was sent to
// the node and not accepted belongs to the first failure after it was sent, even if its sender
// learns of later failures before it handles the message.
type Failure struct {
	Successors []string // the nodes that got its sessions, sorted
	Index      uint64   // the membership index of the eviction
	Back       uint64   // the membership index at which the node rejoined, 0 if it has not
}

func appendFailure(b []byte, node string, f *Failure) []byte {
	b = codec.AppendUint(codec.AppendString(b, node), f.Index)
	b = codec.AppendUint(b, uint64(len(f.Successors)))
	for _, name := range f.Successors {
		b = codec.AppendString(b, name)
	}
	return codec.AppendUint(b, f.Back)
}

func readFailure(r *codec.Reader) (node string, f Failure) {
	node = r.String()
	f.Index = r.Uint()
	for range r.Count() {
		f.Successors = append(f.Successors, r.String())
	}
	f.Back = r.Uint()
	return node, f
}

func sortedNames[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// recordFailure records that a node failed. The caller holds s.mu.
func (s *State) recordFailure(node string, f Failure) {
	if s.isMember(node) { // the node has already restarted
		f.Back = f.Index
	}
	recent := s.failures[node]
	recent = recent[max(0, len(recent)+1-MaxFailures):]
	s.failures[node] = append(slices.Clone(recent), f)
	s.forgetOldFailures()
}

// MaxFailedNodes is the number of nodes that have not rejoined whose failures are remembered. There
// must be a limit, since replaced nodes may get new names each time. It is far greater than the
// number of nodes that can fail while a message is in flight to one of them.
const MaxFailedNodes = 256

// forgetOldFailures removes the failures of the nodes that failed longest ago, if there are more
// than MaxFailedNodes. The caller holds s.mu.
func (s *State) forgetOldFailures() {
	for {
		oldest := ""
		failed := 0
		for name := range s.failures {
			if s.isMember(name) {
				continue
			}
			failed++
			if oldest == "" || s.lastFailure(name) < s.lastFailure(oldest) {
				oldest = name
			}
		}
		if failed <= MaxFailedNodes {
			return
		}
		delete(s.failures, oldest)
	}
}

// lastFailure returns the membership index of a node's last failure, 0 for none. The caller holds
// s.mu.
func (s *State) lastFailure(node string) uint64 {
	if failures := s.failures[node]; len(failures) > 0 {
		return failures[len(failures)-1].Index
	}
	return 0
}

// affects reports whether the node was down when a message was routed to it, or failed after that.
// routed is the index of the last membership change that the sender had started to apply before it
// chose the node.
func (f *Failure) affects(routed uint64) bool { return f.Back == 0 || routed < f.Back }

// failureOf returns the failure because of which a message did not reach a node. See
// Failure.affects for routed. The caller holds s.mu.
func (s *State) failureOf(node string, routed uint64) (Failure, bool) {
	failures := s.failures[node]
	for _, f := range failures {
		if f.affects(routed) {
			return f, true
		}
	}
	if len(failures) == 0 {
		return Failure{}, false
	}
	return failures[len(failures)-1], true // the message was sent just when the node restarted
}

// failureAfter returns the first failure of a node after a membership index. The caller holds s.mu.
func (s *State) failureAfter(node string, index uint64) (Failure, bool) {
	for _, f := range s.failures[node] {
		if f.Index > index {
			return f, true
		}
	}
	return Failure{}, false
}

// HasFailedSince reports whether a message can no longer reach the node to which it was routed,
// even if the node has rejoined. See Failure.affects for routed.
func (s *State) HasFailedSince(node string, routed uint64) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.ContainsFunc(s.failures[node], func(f Failure) bool { return f.affects(routed) })
}

// SuccessorsOf returns the nodes that now have the sessions of a failed node, for a message that
// did not reach it. See Failure.affects for routed. A successor that has failed too is replaced by
// its own successors. The nodes are sorted, and index is the membership index of the failure. If
// some sessions have no successor that is a member, SuccessorsOf returns no nodes.
func (s *State) SuccessorsOf(failed string, routed uint64) (nodes []string, index uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	f, known := s.failureOf(failed, routed)
	if !known || !s.findSuccessors(f, &nodes) {
		return nil, 0
	}
	slices.Sort(nodes)
	return slices.Compact(nodes), f.Index
}

// findSuccessors appends the successors of a failure to nodes, and returns false if one is not a
// member. The recursion ends, since the indexes grow along a chain of successors. The caller holds
// s.mu.
func (s *State) findSuccessors(f Failure, nodes *[]string) bool {
	for _, name := range f.Successors {
		next, failedToo := s.failureAfter(name, f.Index)
		switch {
		case failedToo:
			if !s.findSuccessors(next, nodes) {
				return false
			}
		case !s.isMember(name):
			return false
		default:
			*nodes = append(*nodes, name)
		}
	}
	return true
}

// FailuresAfter returns how many of the failures after a membership index are remembered.
func (s *State) FailuresAfter(index uint64) (count int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, failures := range s.failures {
		for _, f := range failures {
			if f.Index > index {
				count++
			}
		}
	}
	return count
}

// HasFailures reports whether any node has ever failed or left.
func (s *State) HasFailures() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.failures) > 0
}

// FailedNodes returns the nodes that failed and have not rejoined, as far as they are remembered.
func (s *State) FailedNodes() (names []string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for name := range s.failures {
		if !s.isMember(name) {
			names = append(names, name)
		}
	}
	return names
}

// IsForgotten reports whether a node is not a member, and the State has nothing about it, because
// it failed long ago.
func (s *State) IsForgotten(node string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	_, known := s.failures[node]
	isFromNode := func(r *Route) bool { return r.Node == node }
	return !known && !s.isMember(node) && !s.hasRoutes(node) && node != s.store.Restorer &&
		!slices.ContainsFunc(s.inherited, isFromNode)
}

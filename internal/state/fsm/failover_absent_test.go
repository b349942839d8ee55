package fsm

import (
	"bytes"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/alone"
)

// routeCounter counts the changes of routes that a State reports.
type routeCounter struct {
	Node
	changes int
	ended   []string
}

func (c *routeCounter) RouteChanged(string, *Route, *Route) { c.changes++ }

func (*routeCounter) ClientClaimed(string, string, bool) {}

func (*routeCounter) SessionMoved(string, string, string) {}

func (c *routeCounter) InheritanceEnded(r *Route, _ iter.Seq[string]) {
	c.ended = append(c.ended, r.Node)
}

// fleetState returns a State of the nodes a, b and c, with n absent clients that take turns on
// owners.
func fleetState(n int, owners ...string) (*State, *routeCounter) {
	counter := new(routeCounter)
	s := New(counter)
	for _, name := range []string{"a", "b", "c"} {
		s.Enter(name, Member{Since: 1})
	}
	for i := range n {
		id := fmt.Sprint("device-", i)
		owner := owners[i%len(owners)]
		s.placements.set(id, &Placement{Node: owner, Owner: owner, Epoch: uint64(1 + i), MovedEpoch: 1})
		sess := s.ensureSession(id)
		sess.Expiry = 60
		sess.DisconnectedAt = 1
		for _, filter := range []string{id + "/#", "all"} {
			sess.SetSubscription(filter, []byte("options "+filter))
			s.SetRoute(owner, filter, Members{All: 1})
		}
		s.pack(id)
	}
	counter.changes = 0
	return s, counter
}

// evict applies the eviction of a node, as node b would.
func evict(s *State, index uint64, failed string, defers bool) *FailoverPlan {
	s.Leave(index, failed)
	plan := s.PlanFailover(failed, "b")
	if defers {
		plan.Level = AllAbsentLevel
	}
	s.ReassignSessions(index, plan, "b")
	s.ReassignRoutes(plan)
	return plan
}

func TestDeferredSessionsFailOverLikeOthers(t *testing.T) {
	const n = 4 * fewAbsent
	states := make(map[bool]*State)
	plans := make(map[bool]*FailoverPlan)
	for _, defers := range []bool{false, true} {
		s, _ := fleetState(n, "a")
		s.mutableSession("device-1").claimed = 1
		s.mutableSession("device-2").SetSubscription("$share/g/t", []byte("options"))
		s.mutableSession("device-3").Add(session.Entry{Seq: 1, Share: "$share/g/t"})
		states[defers] = s
		plans[defers] = evict(s, 2, "a", defers)
	}
	for _, id := range states[false].placements.ids() {
		want, got := *states[false].Placement(id), *states[true].Placement(id)
		require.Contains(t, []string{"b", "c"}, got.Owner)
		want.Owner = got.Owner // they are spread in another way
		require.Equal(t, want, got)
	}
	require.Equal(t, states[false].failures, states[true].failures)
	require.False(t, plans[false].HasAbsent)
	require.True(t, plans[true].HasAbsent)
	require.ElementsMatch(t, ownedBy(states[true], "b"), got(states[true], "b", 2))
	for i := 1; i <= 3; i++ {
		id := fmt.Sprint("device-", i)
		require.True(t, states[true].HasRoute(states[true].Placement(id).Owner, id+"/#"), id)
	}
}

func got(s *State, node string, index uint64) (ids []string) {
	for in := range s.Got(node, index) {
		ids = append(ids, in.ClientID)
	}
	return ids
}

func TestNodeThatRestartsGetsItsSessionsBack(t *testing.T) {
	s, _ := fleetState(4, "b", "c")
	s.SetRoute("b", "$share/g/t", Members{All: 2})
	plan := s.PlanFailover("b", "b")
	s.ReassignSessions(2, plan, "b")
	require.True(t, plan.HasAbsent)
	require.Empty(t, plan.Sessions)
	require.Equal(t, map[string]int{"$share/g/t": 2}, plan.Routes["b"])
	require.Equal(t, []string{"$share/g/t", "all", "device-0/#", "device-2/#"},
		slices.Collect(s.Routes("b")))

	s.Apply(3, "b", (&Claim{ClientID: "device-0"}).Command())
	require.Equal(t, []string{"device-0", "device-2"}, got(s, "b", 2))
	for in := range s.Got("b", 2) {
		require.Zero(t, in.Served, "%s was away in the failover", in.ClientID)
	}
}

func ownedBy(s *State, node string) (ids []string) {
	for id, p := range s.placements.all() {
		if p.Owner == node {
			ids = append(ids, id)
		}
	}
	return ids
}

// In a rolling restart, the two nodes that run always have half of the sessions each.
func TestRepeatedFailoversSpreadAbsentSessions(t *testing.T) {
	const n = 16 * fewAbsent
	s, _ := fleetState(n, "a", "b", "c")
	for i, node := range []string{"a", "c", "a"} {
		evict(s, uint64(2+2*i), node, true)
		require.InEpsilon(t, n/2, len(ownedBy(s, "b")), 0.1)
		s.Enter(node, Member{Since: uint64(3 + 2*i)})
	}
}

// A snapshot does not say whether a node without routes ever had some. So that must not decide
// whether it has heirs.
func TestNodeThatHasRemovedItsRoutesHasNoHeirs(t *testing.T) {
	for _, fromSnapshot := range []bool{false, true} {
		s, _ := fleetState(1, "a")
		for filter := range s.RouteCounts("a") {
			s.SetRoute("a", filter, Members{})
		}
		if fromSnapshot {
			var snapshot bytes.Buffer
			require.NoError(t, s.Snapshot(nil)(&snapshot))
			require.NoError(t, s.Restore(&snapshot, nil))
		}
		require.True(t, evict(s, 2, "a", true).deferred)
		require.False(t, s.IsHeir("b"), "from a snapshot: %v", fromSnapshot)
	}
}

func TestRoutesAreInheritedUntilAllHeirsHaveAnnounced(t *testing.T) {
	s, counter := fleetState(4*fewAbsent, "a")
	s.SetRoute("a", "$share/g/t", Members{All: 1})
	route := s.routes["a"]["all"]
	heirs := func() []string {
		nodes, inherited := route.Heirs()
		require.True(t, inherited)
		return nodes
	}
	evict(s, 2, "a", true)
	require.Equal(t, 2, counter.changes, "only the route of the group has come and gone")
	require.False(t, s.HasGroup("$share/g/t"))
	require.Equal(t, []string{"b", "c"}, heirs())

	s.Apply(3, "b", AnnouncedCommand(1))
	require.Equal(t, []string{"b", "c"}, heirs(), "b did not know of its sessions")
	s.Apply(4, "b", AnnouncedCommand(2))
	require.Equal(t, []string{"c"}, heirs())
	evict(s, 5, "c", true)
	require.Equal(t, []string{"b"}, heirs(), "b has the sessions of c now")

	var snapshot bytes.Buffer
	require.NoError(t, s.Snapshot(nil)(&snapshot))
	require.NoError(t, s.Restore(&snapshot, nil))
	require.True(t, s.IsHeir("b"))
	s.Apply(6, "b", AnnouncedCommand(5))
	require.False(t, s.IsHeir("b"))
	require.Equal(t, []string{"a"}, counter.ended)
}

// All other commands wait for these steps. They pass over the sessions, but create nothing for each.
func TestWorkInTheLogDoesNotGrowWithAbsentClients(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const n = 20_000
	for name, step := range map[string]func(s *State){
		"failover": func(s *State) { evict(s, 2, "a", true) },
		"rejoin":   func(s *State) { s.ReassignSessions(2, s.PlanRejoin("d"), "b") },
		"snapshot": func(s *State) { s.Snapshot(nil) },
	} {
		first, _ := fleetState(n, "a", "b", "c")
		second, _ := fleetState(n, "a", "b", "c")
		states := []*State{first, second} // the first run is not counted
		allocations := alone.AllocsPerRun(t, 1, func() {
			step(states[0])
			states = states[1:]
		})
		require.Less(t, allocations, float64(n/20), name)
	}
}

func TestSubscriptionsBehaveLikeAMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, filters := range []int{3, 100} { // the latter do not stay packed
		var sess Session
		want := make(map[string][]byte)
		for range 1000 {
			filter := fmt.Sprint("f/", rng.IntN(filters))
			encoded := []string{"", "x" + filter, "x", filter + strings.Repeat("x", 100)}[rng.IntN(4)]
			sess.SetSubscription(filter, []byte(encoded))
			want[filter] = []byte(encoded)
			if encoded == "" {
				delete(want, filter)
			}
			require.Equal(t, want, maps.Collect(sess.Subscriptions.All()))
			require.Len(t, want, sess.Subscriptions.Len())
			require.True(t, slices.IsSorted(slices.Collect(sess.Subscriptions.Filters())))
		}
	}
}

// BenchmarkFleet measures the steps for which the log of a node with a million sessions waits.
func BenchmarkFleet(b *testing.B) {
	const n = 1_000_000
	b.Run("failover", func(b *testing.B) {
		for b.Loop() {
			b.StopTimer()
			s, _ := fleetState(n, "a", "b", "c")
			b.StartTimer()
			evict(s, 2, "a", true)
		}
	})
	s, _ := fleetState(n, "a", "b", "c")
	b.Run("rejoin", func(b *testing.B) {
		for b.Loop() {
			s.ReassignSessions(2, s.PlanRejoin("d"), "b")
		}
	})
	b.Run("snapshot", func(b *testing.B) {
		for b.Loop() {
			write := s.Snapshot(nil)
			b.StopTimer()
			require.NoError(b, write(io.Discard))
			b.StartTimer()
		}
	})
}

// A failover trusts the mark in a placement, and does not look at the session.
func TestMarkOfAbsenceFollowsTheSession(t *testing.T) {
	const id = "device-0"
	change := func(c Changes) []byte {
		c.ClientID, c.Epoch = id, 1
		var e Encoder
		e.Add(&c)
		return e.Take()
	}
	entry := session.Entry{Seq: 1, Msg: new(session.Message)}
	ofGroup := entry
	ofGroup.Share = "$share/g/t"
	for name, c := range map[string]struct {
		cmd    []byte
		absent bool
	}{
		"message":          {change(Changes{Entries: []session.Entry{entry}}), true},
		"message of group": {change(Changes{Entries: []session.Entry{ofGroup}}), false},
		"joins a group": {
			change(Changes{Subscriptions: map[string][]byte{ofGroup.Share: {1}}}), false,
		},
		"connected": {change(Changes{Meta: &Meta{Expiry: 60}}), false},
		"ended":     {change(Changes{Over: 1}), false},
		"claimed":   {(&Claim{ClientID: id}).Command(), false},
		"withdrawn": {Withdrawal{ClientID: id, After: 1, Begun: 1}.Command(), false},
	} {
		s, _ := fleetState(1, "a")
		s.Apply(2, "a", change(Changes{Meta: &Meta{Expiry: 60, DisconnectedAt: 1}}))
		require.True(t, s.placements.plain[id].knownAbsent, name)
		s.Apply(3, "a", c.cmd)
		require.Equal(t, c.absent, s.placements.plain[id].knownAbsent, name)

		var snapshot bytes.Buffer
		require.NoError(t, s.Snapshot(nil)(&snapshot))
		require.NoError(t, s.Restore(&snapshot, nil))
		require.Equal(t, c.absent, s.placements.plain[id].knownAbsent, name)
	}
}

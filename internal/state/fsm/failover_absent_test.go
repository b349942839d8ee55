package fsm

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// routeCounter counts the changes of routes that a State reports.
type routeCounter struct {
	Node
	changes int
	ended   []string
	purges  []func(context.Context)
}

func (c *routeCounter) RouteChanged(string, *Route, *Route) { c.changes++ }

func (*routeCounter) ClientClaimed(string, string, bool) {}

func (*routeCounter) SessionMoved(string, string, string) {}

func (c *routeCounter) RouteEnded(r *Route, purge func(context.Context)) {
	c.purges = append(c.purges, purge)
	c.ended = append(c.ended, r.Node)
}

// fleetState returns a State of the nodes a, b and c, with n offline clients that take turns on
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
		s.setPlacement(id, &Placement{Node: owner, Owner: owner, Epoch: uint64(1 + i), MovedEpoch: 1})
		sess := s.ensureSession(id)
		sess.Expiry = 60
		sess.DisconnectedAt = 1
		for _, filter := range []string{id + "/#", "all"} {
			sess.SetSubscription(filter, []byte("options "+filter))
			s.SetRoute(owner, filter, Members{All: 1})
		}
		s.packChanged()
	}
	counter.changes = 0
	return s, counter
}

// evict applies the eviction of a node, as node b would.
func evict(s *State, index uint64, failed string, defers bool) *FailoverPlan {
	s.Leave(index, failed)
	plan := s.PlanFailover(failed, "b")
	if defers {
		plan.Level = BucketLevel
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
	for _, id := range states[false].ClientIDs(false) {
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
	for in := range s.Got(node, index, "") {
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
	for in := range s.Got("b", 2, "") {
		require.Zero(t, in.Served, "%s was away in the failover", in.ClientID)
	}
}

func ownedBy(s *State, node string) (ids []string) {
	for id, c := range s.view().all {
		if c.placement.Owner == node {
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
	heirs := func() []string {
		routes := s.AppendRoutes(nil, "all")
		require.Len(t, routes, 1)
		nodes, inherited := routes[0].Heirs()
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
	require.Empty(t, s.AppendRoutes(nil, "all"))

	s.SetRoute("a", "all", Members{All: 1}) // the node has returned
	counter.purges[0](t.Context())
	require.Equal(t, 1, s.routes.Load().filters.Len())
	require.True(t, s.HasRoute("a", "all"))
}

// All other commands wait for these steps. They touch no record, and no filter.
func TestWorkInTheLogDoesNotGrowWithAbsentClients(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const n = 20_000
	for name, step := range map[string]func(s *State){
		"failover": func(s *State) { evict(s, 2, "a", true) },
		"rejoin":   func(s *State) { s.ReassignSessions(2, s.PlanRejoin("d"), "b") },
		"restart":  func(s *State) { s.ReassignSessions(2, s.PlanFailover("b", "b"), "b") },
		"snapshot": func(s *State) { s.Snapshot(nil) },
	} {
		first, _ := fleetState(n, "a", "b", "c")
		second, _ := fleetState(n, "a", "b", "c")
		states := []*State{first, second} // the first run is not counted
		allocations := alone.AllocsPerRun(t, 1, func() {
			step(states[0])
			states = states[1:]
		})
		require.Less(t, allocations, float64(n/10), name)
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
	b.Run("got", func(b *testing.B) {
		for b.Loop() {
			require.Len(b, got(s, "b", 0), n/3)
		}
	})
	var snapshot bytes.Buffer
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			snapshot.Reset()
			require.NoError(b, s.Snapshot(nil)(&snapshot))
		}
	})
	b.Run("restore", func(b *testing.B) {
		for b.Loop() {
			require.NoError(b, s.Restore(bytes.NewReader(snapshot.Bytes()), nil))
		}
	})
}

// BenchmarkChanges measures a message for a connected client, and one for an offline client.
func BenchmarkChanges(b *testing.B) {
	const n, together = 100_000, 100
	for _, connected := range []bool{true, false} {
		b.Run(fmt.Sprint("connected=", connected), func(b *testing.B) {
			s, _ := fleetState(n, "a")
			ids := s.ClientIDs(true)
			if connected {
				ids = ids[:10*together]
				for _, id := range ids {
					s.Apply(1, "a", (&Claim{ClientID: id}).Command())
				}
			}
			m := new(session.Message)
			for i := 0; b.Loop(); i += together {
				var e Encoder
				seq := uint64(1 + i/len(ids))
				for _, id := range ids[i%len(ids):][:together] {
					entry := session.Entry{Seq: seq, Msg: m, QoS: 1}
					c := Changes{ClientID: id, Epoch: 1, Entries: []session.Entry{entry}}
					if connected {
						c.Sent = seq
						c.Ended = []uint64{seq}
					}
					e.Add(&c)
				}
				s.Apply(1, "a", e.Take())
			}
		})
	}
}

// The bucket decides the owner of a session, so all versions must find the same.
func TestBucketsStayTheSame(t *testing.T) {
	require.Equal(t, []uint8{0xc5, 0xed, 0x19},
		[]uint8{bucketOf(""), bucketOf("a"), bucketOf("device-1")})
}

// Nodes differ in which clients they have packed, and in the numbers of their roles.
func TestFailoversDependOnlyOnTheReplicatedState(t *testing.T) {
	restore := func(s *State) { require.NoError(t, s.Restore(snapshotBytes(t, s), nil)) }
	unpack := func(s *State) {
		s.unpackAll(func(*role) bool { return true })
	}
	for _, level := range longtest.Some(t, 1, []int{AllAbsentLevel, BucketLevel, ConnectedLevel}) {
		for _, shared := range longtest.Some(t, 1, []bool{false, true}) {
			want := fleetHistory(8, level, shared, "a", withWills(func(*State) {}))
			require.Equal(t, want, fleetHistory(8, level, shared, "b", withWills(restore)), level)
			require.Equal(t, want, fleetHistory(8, level, shared, "c", withWills(unpack)), level)
		}
	}
}

package sharing

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/testkit/growth"
)

var (
	connected = State{Queues: true, Online: true}
	away      = State{Queues: true}
	hanging   = State{Queues: true, Online: true, Stalled: true}
)

// group has members with the names a, b, c and so on, and counts how often it is woken.
type group struct {
	Members[string]
	places map[string]*Place[string]
	woken  int
}

func newGroup(strategy Strategy, states ...State) *group {
	g := &group{places: make(map[string]*Place[string])}
	g.Init(strategy, func() { g.woken++ })
	for i, state := range states {
		name := string(rune('a' + i))
		g.places[name] = new(Place[string])
		g.Join(name, g.places[name], nil, state)
	}
	return g
}

func (g *group) picks(n int) (names string) {
	for range n {
		names += g.Pick("publisher")
	}
	return names
}

func TestPickPrefersMembersThatTakeMessagesNow(t *testing.T) {
	for want, g := range map[string]*group{
		"acac": newGroup(RoundRobin, connected, away, connected),
		"bbbb": newGroup(RoundRobin, hanging, connected, away),
		"baba": newGroup(RoundRobin, hanging, hanging, away),
		"abca": newGroup(RoundRobin, away, away, away),
		"aaaa": newGroup(Sticky, hanging, connected),
		"":     newGroup(RoundRobin),
	} {
		require.Equal(t, want, g.picks(4))
	}
}

func TestOthersBeginWithTheConnectedOnes(t *testing.T) {
	g := newGroup(RoundRobin, connected, away, connected, connected)
	list, online := g.Others(g.Pick("publisher"))
	require.Equal(t, []string{"c", "d", "b"}, list)
	require.Equal(t, 2, online)
}

func TestStandbysBecomeActiveInTheirOrder(t *testing.T) {
	g := newGroup(Sticky, connected, connected, connected, connected)
	for _, next := range []string{"b", "c", "d"} {
		before := g.Count().Period
		require.True(t, g.Refresh(g.places[g.Active()], away))
		require.Equal(t, next, g.Active())
		require.NotEqual(t, before, g.Count().Period)
	}
}

func TestCountFollowsAMemberThatChangesItsQoS(t *testing.T) {
	g := newGroup(RoundRobin, away, hanging)
	require.Equal(t, fsm.Members{All: 2, Queuing: 2}, g.Count())
	next := new(Place[string])
	g.Join("A", next, g.places["a"], State{})
	require.Equal(t, fsm.Members{All: 2, Queuing: 1}, g.Count())
	require.False(t, g.Leave(g.places["a"]), "it was replaced")
	require.False(t, g.Leave(next))
	require.True(t, g.Leave(g.places["b"]))
	require.Zero(t, g.Count())
}

func TestKeptMessagesWakeTheGroupForAnyNewMember(t *testing.T) {
	g := newGroup(RoundRobin, connected, away, away)
	g.woken = 0
	g.KeepFor(g.places["b"])
	g.Refresh(g.places["c"], connected)
	require.Equal(t, 1, g.woken)
	require.Equal(t, []string{"b"}, g.TakeOffline())
	require.False(t, g.Keeps())
}

func TestEachReachesAllMembersThatStayWhileOthersLeave(t *testing.T) {
	for _, leaver := range []string{"a", "b", "c", "d"} {
		for leavesAt := range 4 {
			g := newGroup(RoundRobin, connected, away, connected, away)
			var seen []string
			for member := range g.Each() {
				if len(seen) == leavesAt {
					g.Leave(g.places[leaver])
				}
				seen = append(seen, member)
			}
			require.Subset(t, seen, g.All())
		}
	}
}

// One of n members works, and gets n messages.
func TestStalledMembersAreNotSearchedForEachMessage(t *testing.T) {
	growth.Linear(t, 50, func(n int) func() {
		var g Members[int]
		g.Init(RoundRobin, func() {})
		for i := range n {
			g.Join(i, new(Place[int]), nil, State{Queues: true, Online: true, Stalled: i != n/2})
		}
		return func() {
			for range n {
				if g.Pick("") != n/2 || !slices.Equal(g.Candidates(8), []int{n / 2}) {
					t.Fatal("a member that has stalled was chosen")
				}
			}
		}
	})
}

func TestWorkingMembersGetTheirTurnsAfterAnyChanges(t *testing.T) {
	var g Members[int]
	g.Init(RoundRobin, func() {})
	var places [8]*Place[int]
	var states [8]State
	r := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		i := r.IntN(len(places))
		states[i] = State{Queues: true, Online: r.IntN(3) > 0, Stalled: r.IntN(2) == 0}
		switch old := places[i]; {
		case old == nil || r.IntN(8) == 0:
			places[i] = new(Place[int])
			g.Join(i, places[i], old, states[i])
		case r.IntN(8) == 0:
			g.Leave(old)
			places[i], states[i] = nil, State{}
		default:
			g.Refresh(old, states[i])
		}
		var working, picked []int
		for i, state := range states {
			if state.Online && !state.Stalled {
				working = append(working, i)
				picked = append(picked, g.Pick(""))
			}
		}
		require.ElementsMatch(t, working, picked)
	}
}

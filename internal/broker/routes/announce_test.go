package routes

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// routeRecorder is a cluster that records announced routes. Each command takes a second, or fails
// if fail is set.
type routeRecorder struct {
	membership.Replicator
	mu       sync.Mutex
	fail     bool
	announce []map[string]bool // by filter, whether there are subscribers
	sizes    []int
	leave    []string // what is not taken down the first time
}

func (*routeRecorder) Self() (membership.Node, error) { return membership.Node{Name: "self"}, nil }

func (s *routeRecorder) Propose(_ context.Context, cmd []byte) (any, error) {
	time.Sleep(time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fail {
		return nil, errs.ErrNotReplicated
	}
	s.sizes = append(s.sizes, len(cmd))
	said := make(map[string]bool)
	for filter, m := range fsm.Announced(cmd) {
		said[filter] = m.All > 0
	}
	s.announce = append(s.announce, said)
	left := s.leave
	s.leave = nil
	return left, nil
}

func (s *routeRecorder) failing(fail bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fail = fail
}

// known returns what was last announced for each filter.
func (s *routeRecorder) known() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := make(map[string]bool)
	for _, said := range s.announce {
		maps.Copy(known, said)
	}
	return known
}

// newMember returns a node that is the only one of its cluster, and stops with the test.
func newMember(t testing.TB, cluster membership.Replicator) *membership.Member {
	t.Helper()
	m := membership.NewMember(membership.Options{
		Cluster: cluster, State: fsm.New(noObserver{}), Logger: slog.New(slog.DiscardHandler),
	})
	m.Internals().SetContext(t.Context())
	t.Cleanup(func() { m.Internals().Spawned.Await(context.Background()) })
	return m
}

// noFailovers is a node that has no sessions to restore.
type noFailovers struct{}

func (noFailovers) RestoredIndex() uint64 { return 0 }

func (noFailovers) Await(context.Context) error { return nil }

// startAnnouncer returns a running Announcer, and the cluster to which it announces.
func startAnnouncer(t *testing.T) (*Announcer, *routeRecorder) {
	t.Helper()
	cluster := new(routeRecorder)
	m := newMember(t, cluster)
	rounds := NewRounds(m)
	a := NewAnnouncer(m, rounds, noFailovers{}, func(string) fsm.Members { return fsm.Members{} },
		func(string) bool { return false })
	m.Spawn(a.Run)
	m.Spawn(rounds.Run)
	return a, cluster
}

// Many subscriptions at once are announced in several commands of limited size, in their order. The
// first subscriptions do not wait for the last.
func TestRoutesAreAnnouncedInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := startAnnouncer(t)
		subs := make([]string, 50)
		for i := range subs {
			subs[i] = fmt.Sprint(strings.Repeat("x", 60_000), i)
			l.Count(subs[i], 1)
		}
		began := time.Now()
		require.NoError(t, l.AwaitPropagation(t.Context(), subs[:1]))
		first := time.Since(began)
		require.NoError(t, l.AwaitPropagation(t.Context(), subs))
		require.Greater(t, time.Since(began), first, "the first waited for the last")
		all := make(map[string]bool)
		for i, said := range s.announce {
			require.LessOrEqual(t, s.sizes[i], 2*maxAnnouncementBytes)
			for f := range said {
				require.False(t, all[f], "announced twice")
				all[f] = true
			}
		}
		require.Len(t, all, len(subs))
		l.Count(subs[0], -1)
		require.NoError(t, l.AwaitPropagation(t.Context(), subs[:1]))
		require.False(t, s.known()[subs[0]])
		require.Empty(t, l.changed, "something is left behind")
	})
}

// A subscription waits behind many others for as long as the cluster accepts announcements, even if
// that takes longer than the timeout. If the cluster accepts none, the subscription is refused
// after the timeout.
func TestRoutesWaitWhileThereIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := startAnnouncer(t)
		var last string
		for i := range 30 * maxAnnouncementBytes / 50_000 {
			last = fmt.Sprint(strings.Repeat("x", 50_000), i)
			l.Count(last, 1)
		}
		began := time.Now()
		require.NoError(t, l.AwaitPropagation(t.Context(), []string{last}))
		require.Greater(t, time.Since(began), SubscribeTimeout)

		s.failing(true)
		began = time.Now()
		l.Count("a", 1)
		last = "b"
		l.Count(last, 1)
		require.ErrorIs(t, l.AwaitPropagation(t.Context(), []string{last}), errs.ErrNotReplicated)
		require.Equal(t, SubscribeTimeout, time.Since(began))
		s.failing(false)
		l.Count(last, -1)
		require.NoError(t, l.AwaitAllPropagated(t.Context()), "it goes on by itself")
		known := s.known()
		require.True(t, known["a"])
		require.False(t, known["b"])
		require.Empty(t, l.changed)
	})
}

// If the cluster has kept a route that this node wanted to remove, the node announces the removal
// again.
func TestRoutesThatWereLeftAreAnnouncedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := startAnnouncer(t)
		s.leave = []string{"gone"}
		l.Count("gone", 1)
		l.Count("gone", -1)
		time.Sleep(time.Minute)
		s.mu.Lock()
		defer s.mu.Unlock()
		announced := s.announce
		if announced[0]["gone"] { // the first announcement was made before the filter was removed
			announced = announced[1:]
		}
		require.Equal(t, []map[string]bool{{"gone": false}, {"gone": false}}, announced)
	})
}

// A node that restarts does not write the routes of its fleet to the log again.
func TestKnownRoutesAreNotAnnouncedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, s := startAnnouncer(t)
		for _, filter := range []string{"known", "gone"} {
			l.member.State().SetRoute(l.member.Name(), filter, fsm.Members{All: 1})
		}
		l.Count("known", 1)
		l.Count("new", 1)
		l.AnnounceAgain([]string{"known", "gone"})
		require.NoError(t, l.AwaitAllPropagated(t.Context()))
		require.Equal(t, map[string]bool{"new": true, "gone": false}, s.known())
	})
}

// A client's UNSUBSCRIBE must not remove the route of a session that
// hibernates.
func TestRoutesFollowTheFiltersOfAbsentClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, cluster := startAnnouncer(t)
		absent := []string{"adopted", "asleep"}
		a.isAbsent = func(filter string) bool { return slices.Contains(absent, filter) }
		for _, filter := range []string{"asleep", "unused"} {
			a.member.State().SetRoute(a.member.Name(), filter, fsm.Members{All: 1})
		}
		a.Count("asleep", 1)
		a.Count("asleep", -1)
		require.NoError(t, a.AwaitAllPropagated(t.Context()))
		a.Move("asleep", 1)
		require.Empty(t, a.queue, "the client's return needs no announcement")
		a.Move("asleep", -1)
		require.Empty(t, cluster.known())

		require.NoError(t, a.AnnounceMissing(t.Context(), slices.Values(absent)))
		require.NoError(t, a.RemoveUnused(t.Context()))
		require.Equal(t, map[string]bool{"adopted": true, "unused": false}, cluster.known())
	})
}

// noObserver ignores the changes of routes.
type noObserver struct{ fsm.Node }

func (noObserver) RouteChanged(string, *fsm.Route, *fsm.Route) {}

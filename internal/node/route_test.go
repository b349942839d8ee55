package node

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/metrics"
	"github.com/shoalmq/shoal/internal/routes"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: x is lost while a message is being matched with the routes, which takes long because
// there are many. If the message is sent to the heir of x only, it must say that its sender knew of
// the loss. Otherwise the heir expects it to come back from x.
func TestLossWhileAMessageIsMatched(t *testing.T) {
	const many = 20_000
	for i := range 30 {
		n := newTestNode(t, "x", "y", "z")
		n.State().SetRoute("x", "+", fsm.Members{All: 1})
		index, y := n.remote.index.Load(), n.Forwarder.Peer("y")
		for range many {
			index.Add("t", route{Route: &fsm.Route{Node: "y", Filter: "t"}, peer: y})
		}
		routed := make(chan struct{})
		go func() {
			defer close(routed)
			sc := n.b.NewBatch()
			p := packets.Publish{TopicName: "t", QoS: 1}
			sc.Routed().Internals().Begin(&p, "publisher", nil, sc)
			n.clusterNode.Route(sc)
			sc.Release()
		}()
		time.Sleep(time.Duration(i) * 10 * time.Microsecond)
		n.Member.Internals().BegunAt.Store(9) // as in inherit
		n.State().SetRoute("z", "+", fsm.Members{All: 1})
		n.State().SetRoute("x", "+", fsm.Members{})
		<-routed
		steps := make(map[string]uint64)
		for _, f := range n.takeBatches() {
			id, _, err := forward.OpenBatch(f.buf)
			require.NoError(t, err)
			steps[f.node] = id.Index
		}
		if _, toLost := steps["x"]; !toLost {
			require.EqualValues(t, 9, steps["z"])
		}
	}
}

// routeRecorder is a cluster that records announced routes. Each command takes a second, or fails if fail
// is set.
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

func announcingNode(t *testing.T) (*clusterNode, *routeRecorder) {
	t.Helper()
	b := engine.New(engine.Config{})
	s := new(routeRecorder)
	n := newClusterNode(b, s, nil)
	*n.Member.Internals().Context, *n.Member.Internals().Cancel = context.WithCancel(t.Context())
	n.Spawn(n.Routes().Run)
	n.Spawn(n.Rounds().Run)
	t.Cleanup(func() {
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
	return n, s
}

// Many subscriptions at once are announced in several commands of limited size, in their order. The
// first subscriptions do not wait for the last.
func TestRoutesAreAnnouncedInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s := announcingNode(t)
		l := n.Routes()
		subs := make([]string, 50)
		for i := range subs {
			subs[i] = fmt.Sprint(strings.Repeat("x", 60_000), i)
			l.Add(subs[i])
		}
		began := time.Now()
		require.NoError(t, l.AwaitPropagation(t.Context(), subs[:1]))
		first := time.Since(began)
		require.NoError(t, l.AwaitPropagation(t.Context(), subs))
		require.Greater(t, time.Since(began), first, "the first waited for the last")
		all := make(map[string]bool)
		for i, said := range s.announce {
			require.LessOrEqual(t, s.sizes[i], 2*routes.MaxAnnouncementBytes)
			for f := range said {
				require.False(t, all[f], "announced twice")
				all[f] = true
			}
		}
		require.Len(t, all, len(subs))
		l.Remove(subs[0])
		require.NoError(t, l.AwaitPropagation(t.Context(), subs[:1]))
		require.False(t, s.known()[subs[0]])
		require.Empty(t, l.Internals().Changed, "something is left behind")
	})
}

// A subscription waits behind many others for as long as the cluster accepts announcements, even if
// that takes longer than the timeout. If the cluster accepts none, the subscription is refused
// after the timeout.
func TestRoutesWaitWhileThereIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s := announcingNode(t)
		l := n.Routes()
		var last string
		for i := range 30 * routes.MaxAnnouncementBytes / 50_000 {
			last = fmt.Sprint(strings.Repeat("x", 50_000), i)
			l.Add(last)
		}
		began := time.Now()
		require.NoError(t, l.AwaitPropagation(t.Context(), []string{last}))
		require.Greater(t, time.Since(began), routes.SubscribeTimeout)

		s.failing(true)
		began = time.Now()
		l.Add("a")
		last = "b"
		l.Add(last)
		require.ErrorIs(t, l.AwaitPropagation(t.Context(), []string{last}), errs.ErrNotReplicated)
		require.Equal(t, routes.SubscribeTimeout, time.Since(began))
		s.failing(false)
		l.Remove(last)
		require.NoError(t, l.AwaitAllPropagated(t.Context()), "it goes on by itself")
		known := s.known()
		require.True(t, known["a"])
		require.False(t, known["b"])
		require.Empty(t, l.Internals().Changed)
	})
}

// A node comes up just before the cluster loses its majority for a long time. It must serve clients
// when the majority is back. See TestChaosWithSharedStoreOnDisk with the seed 1798074237225323.
func TestNodeServesHoweverLongItsAnnouncementTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s := announcingNode(t)
		l := n.Routes()

		n.Member.Internals().Up.Store(true)
		s.failing(true)
		l.Add("a")
		n.Spawn(joinAttempt{n: n}.run)
		time.Sleep(10 * routes.SubscribeTimeout)
		require.False(t, n.Member.Internals().Announced.Load())
		s.failing(false)
		time.Sleep(10 * time.Second)
		require.True(t, n.Member.Internals().Announced.Load())
	})
}

// Guarantee 1: x announces that it has no more subscribers for a filter, and inherits a session
// with that filter before the announcement is applied. The route must stay until x sends an
// announcement that takes the inherited session into account.
func TestRoutesOfInheritedSessionsStayUntilTheirHeirHasThem(t *testing.T) {
	const group = "$share/g/t"
	one := fsm.Members{All: 1, Online: 1}
	routes := func(step uint64, m fsm.Members) []byte {
		cmd := fsm.RoutesCommand(step)
		for _, filter := range []string{"t", group, "of others"} {
			cmd = fsm.AppendRoute(cmd, filter, m)
		}
		return cmd
	}
	for name, restored := range map[string]bool{"from the log": false, "from a snapshot": true} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x", "y")
			sm := (*stateMachine)(n.clusterNode)
			id := ""
			for ; n.State().PlanFailover("y", "x").SuccessorOf(id) != "x"; id += "i" {
			}
			kept := n.State().StoreForTest(id)
			kept.Expiry, kept.Subscriptions = 60, map[string][]byte{"t": {}, group: {}}
			n.State().Facts().Placements[id] = &fsm.Placement{Node: "y", Owner: "y", Epoch: 1}
			n.State().SetRoute("x", "of others", one)
			sm.NodeDown(9, membership.Node{Name: "y"}, "x")
			if restored {
				write, err := sm.Snapshot()
				require.NoError(t, err)
				var b bytes.Buffer
				require.NoError(t, write(&b))
				n = newTestNode(t)
				sm = (*stateMachine)(n.clusterNode)
				require.NoError(t, sm.Restore(&b))
			}
			require.ElementsMatch(t, []string{"t", group, "of others"},
				sm.Apply(10, "x", routes(8, fsm.Members{})))
			require.True(t, n.State().HasRoute("x", "t"))
			require.True(t, n.State().HasRoute("x", group))
			require.Empty(t, sm.Apply(11, "x", fsm.RoutesCommand(8)))
			require.Empty(t, sm.Apply(12, "x", fsm.AppendRoute(fsm.RoutesCommand(8), "new", one)))
			require.True(t, n.State().HasRoute("x", "new"), "what comes is true at once")
			require.Empty(t, sm.Apply(13, "x", routes(9, fsm.Members{})))
			require.False(t, n.State().HasRoute("x", "t"))
			require.False(t, n.State().HasRoute("x", group))
		})
	}
}

// If the cluster has kept a route that this node wanted to remove, the node announces the removal
// again.
func TestRoutesThatWereLeftAreAnnouncedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, s := announcingNode(t)
		l := n.Routes()
		s.leave = []string{"gone"}
		l.Add("gone")
		l.Remove("gone")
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

// An announcement of routes says up to which step of the log it includes inherited sessions. A step
// counts only after its sessions were restored.
func TestAnnouncementsTellWhatInheritedSessionsTheyCount(t *testing.T) {
	n := newBareNode(t).n
	q := &n.failovers
	q.advance(4)
	require.EqualValues(t, 4, q.RestoredIndex())
	q.add(&failover{discard: true}, &failover{index: 7}, &failover{index: 9})
	require.EqualValues(t, 6, q.RestoredIndex())
	q.advance(9)
	require.EqualValues(t, 6, q.RestoredIndex())
	q.queue, q.restoring = q.queue[2:], 7
	require.EqualValues(t, 6, q.RestoredIndex())
	q.markRestored()
	require.EqualValues(t, 8, q.RestoredIndex())
	q.queue = nil
	require.EqualValues(t, 9, q.RestoredIndex())
}

// Guarantee 1: one entry of the replicated log has several commands, and the last one announces a
// subscription. No node may say before that one that it knows the subscription. Otherwise a session
// that moves could lose messages.
func TestSubscriptionIsNotKnownBeforeItsCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer (*n.Member.Internals().Cancel)()
		sm := (*stateMachine)(n.clusterNode)
		synced := false
		go func() {
			req := membership.NewRequest(membership.CallSync)
			req = codec.AppendUint(codec.AppendString(req, "self"), n.State().Applied()+3)
			_, err := sm.Serve(t.Context(), "x", req)
			synced = err == nil
		}()
		for range 3 {
			synctest.Wait()
			require.False(t, synced)
			sm.Apply(7, "x", fsm.RoutesCommand(0))
		}
		synctest.Wait()
		require.True(t, synced)
	})
}

// A message that expires on its way from another node is not delivered [MQTT-3.3.2-5], even if the
// subscriber gets it with QoS 0, and it need not wait in a queue.
func TestMessageExpiresOnItsWayFromAnotherNode(t *testing.T) {
	n := newTestNode(t, "x")
	m := n.subscriber("m", "t")
	*m.Internals().Subs["t"].Internals().QoS = 0
	n.connect(m)
	for _, qos := range []packets.QoS{0, 1} {
		n.receivesExpiring(qos, -time.Second)
		require.Zero(t, (*m.Internals().Conn).Internals().Out.Len())
		n.receivesExpiring(qos, time.Second)
		require.NotZero(t, (*m.Internals().Conn).Internals().Out.Len())
		(*m.Internals().Conn).Internals().Out.Reset()
	}
	require.EqualValues(t, 2, n.b.Metrics().Dropped[metrics.DropExpired])
}

// receivesExpiring delivers a message that another node has forwarded, and that expires after some
// time.
func (s *testNode) receivesExpiring(qos packets.QoS, after time.Duration) {
	r := engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: qos}, ID: s.b.NewID(), Publisher: "p",
		Expires: s.b.Nano() + int64(after),
	}.Build()
	b := engine.AppendForward(forward.NewBatchBuffer(), r, nil)
	(*stateMachine)(s.clusterNode).Receive("x", b, func(err error) { require.NoError(s.t, err) })
}

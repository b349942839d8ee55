package node

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: x fails while a message is being matched with the routes, which takes long because
// there are many. If the message is sent to the successor of x only, it must say that its sender
// knew of the failure. Otherwise the successor expects it to come back from x.
func TestFailureWhileAMessageIsMatched(t *testing.T) {
	const many = 20_000
	for i := range longtest.Or(t, 5, 30) {
		n := newTestNode(t, "x", "y", "z")
		n.State().SetRoute("x", "+", fsm.Members{All: 1})
		index := n.remote.index.Load()
		y := n.Forwarder.Peer("y")
		for range many {
			index.Add("t", route{Route: &fsm.Route{Node: "y"}, peer: y})
		}
		routed := make(chan struct{})
		go func() {
			defer close(routed)
			batch := n.b.NewBatch()
			p := packets.Publish{TopicName: "t", QoS: 1}
			beginPublish(batch, &p, "publisher")
			n.clusterNode.Route(batch)
			batch.Release()
		}()
		time.Sleep(time.Duration(i) * 10 * time.Microsecond)
		n.Member.Internals().BegunAt.Store(9) // as in take over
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

// Guarantee 1: x announces that it has no more subscribers for a filter, and takes over a session
// with that filter before the announcement is applied. The route must stay until x sends an
// announcement that takes the restored session into account.
func TestRoutesOfRestoredSessionsStayUntilTheirSuccessorHasThem(t *testing.T) {
	one := fsm.Members{All: 1, Online: 1}
	routes := func(index uint64, m fsm.Members) []byte {
		cmd := fsm.RoutesCommand(index)
		for _, filter := range []string{"t", testGroup, "of others"} {
			cmd = fsm.AppendRoute(cmd, filter, m)
		}
		return cmd
	}
	for name, restored := range map[string]bool{"from the log": false, "from a snapshot": true} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x", "y")
			sm := n.machine()
			id := ""
			for ; n.State().PlanFailover("y", "x").SuccessorOf(id) != "x"; id += "i" {
			}
			stored := n.State().StoreForTest(id)
			stored.Expiry = 60
			stored.Subscriptions = fsm.SubscriptionsOf(map[string][]byte{"t": {}, testGroup: {}})
			n.State().Facts().Placements[id] = &fsm.Placement{Node: "y", Owner: "y", Epoch: 1}
			n.State().SetRoute("x", "of others", one)
			sm.NodeDown(9, membership.Node{Name: "y"}, "x")
			if restored {
				write, err := sm.Snapshot()
				require.NoError(t, err)
				var b bytes.Buffer
				require.NoError(t, write(&b))
				n = newTestNode(t)
				sm = n.machine()
				require.NoError(t, sm.Restore(&b))
			}
			require.ElementsMatch(t, []string{"t", testGroup, "of others"},
				sm.Apply(10, "x", routes(8, fsm.Members{})))
			require.True(t, n.State().HasRoute("x", "t"))
			require.True(t, n.State().HasRoute("x", testGroup))
			require.Empty(t, sm.Apply(11, "x", fsm.RoutesCommand(8)))
			require.Empty(t, sm.Apply(12, "x", fsm.AppendRoute(fsm.RoutesCommand(8), "new", one)))
			require.True(t, n.State().HasRoute("x", "new"), "what comes is true at once")
			require.Empty(t, sm.Apply(13, "x", routes(9, fsm.Members{})))
			require.False(t, n.State().HasRoute("x", "t"))
			require.False(t, n.State().HasRoute("x", testGroup))
		})
	}
}

// An announcement of routes says up to which log index it includes restored sessions. An index
// counts only after its sessions were restored.
func TestAnnouncementsTellWhatRestoredSessionsTheyCount(t *testing.T) {
	n := newBareNode(t).n
	q := &n.failovers
	q.advance(4)
	require.EqualValues(t, 4, q.RestoredIndex())
	q.add(&failover{discard: true}, &failover{index: 7}, &failover{index: 9})
	require.EqualValues(t, 6, q.RestoredIndex())
	q.advance(9)
	require.EqualValues(t, 6, q.RestoredIndex())
	q.queue = q.queue[2:]
	q.restoring = 7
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
		defer n.cancel()
		sm := n.machine()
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
	setQoS(m, "t", 0)
	n.connect(m)
	for _, qos := range []packets.QoS{0, 1} {
		n.receivesExpiring(qos, -time.Second)
		require.Zero(t, outboxOf(m).Len())
		n.receivesExpiring(qos, time.Second)
		require.NotZero(t, outboxOf(m).Len())
		outboxOf(m).Reset()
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
	b := batchOf(r)
	s.machine().Receive("x", b, func(err error) { require.NoError(s.t, err) })
}

// quorumSwitch is a cluster whose commands take a second, and fail while it has no majority.
type quorumSwitch struct {
	stubCluster
	hasMajority atomic.Bool
}

func (c *quorumSwitch) Propose(context.Context, []byte) (any, error) {
	time.Sleep(time.Second)
	if !c.hasMajority.Load() {
		return nil, errs.ErrNotReplicated
	}
	return []string(nil), nil
}

// A node comes up just before the cluster loses its majority for a long time. It must serve clients
// when the majority is back.
func TestNodeServesHoweverLongItsAnnouncementTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBareNode(t).n
		cluster := new(quorumSwitch)
		n.useCluster(cluster)
		defer n.cancelAndWait()
		n.Spawn(n.Routes().Run)
		n.Spawn(n.Rounds().Run)

		n.setUp(true)
		n.Routes().Count("a", 1)
		n.Spawn(joinAttempt{n: n}.run)
		time.Sleep(10 * routes.SubscribeTimeout)
		require.False(t, n.Member.Internals().Announced.Load())
		cluster.hasMajority.Store(true)
		time.Sleep(10 * time.Second)
		require.True(t, n.Member.Internals().Announced.Load())
	})
}

// Guarantee 5: when a node fails, its successor gets the routes of the restored sessions in the
// same step. So no message is missed before the successor has announced its subscribers itself.
// Routes that belonged only to sessions that ended with the node are removed.
func TestRoutesGoToTheSuccessor(t *testing.T) {
	for _, successorName := range []string{"y", "self"} {
		t.Run(successorName, func(t *testing.T) {
			a := newBareNode(t)
			a.n.setUp(true)
			sm := a.n.machine()
			for i, node := range []string{"self", "x", "y"} {
				a.Enter(node, fsm.Member{})
				a.n.finishChange(uint64(i + 1))
			}
			for _, filter := range []string{"t/+", "$share/g/s", "of/guests"} {
				a.SetRoute("x", filter, fsm.Members{All: 2, Online: 1, Queuing: 1})
			}
			for i := 0; len(a.Facts().Placements) < 2; i++ { // some go to each survivor
				id := fmt.Sprint(i)
				a.Facts().Placements[id] = &fsm.Placement{Node: "x", Owner: "x"}
				a.StoreForTest(id).Subscriptions = fsm.SubscriptionsOf(map[string][]byte{"t/+": {1}, "$share/g/s": {1}})
			}
			sm.NodeDown(4, membership.Node{Name: "x"}, successorName)
			found := a.n.remote.index.Load().AppendMatches(nil, "t/1")
			for _, r := range a.AppendRoutes(nil, "t/1") {
				if r.Node != "self" {
					found = append(found, a.n.routeOf(r))
				}
			}
			require.NotEmpty(t, found)
			for _, rt := range found {
				require.Equal(t, rt.Node == "self", rt.isHeld())
			}
			members := 0
			for rt := range a.Group("$share/g/s") {
				require.Equal(t, fsm.Members{All: rt.Members.All, Queuing: rt.Members.All}, rt.Members)
				members += rt.Members.All
			}
			require.Equal(t, 2, members)
			require.Empty(t, a.AppendRoutes(nil, "of/guests"),
				"of sessions that ended with the node")
			require.Empty(t, a.RouteCounts("x"))
		})
	}
}

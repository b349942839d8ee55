package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/node/replication"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/packets"
)

// However many sessions get a message, other commands stand behind a part of its entries only, and
// no connection has to stop for it.
func TestBroadcastGoesThroughTheLogInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions = 20_000
		n := newBareNode(t).n
		c := deferredCluster{commands: new([][]byte), done: new([]func(any, error))}
		n.useCluster(c)
		m := &core.Message{TopicName: "all", Payload: make([]byte, 2000)}
		for i := range sessions {
			id := fmt.Sprint("device-", i)
			n.State().Facts().Placements[id] = &fsm.Placement{Node: "self", Owner: "self"}
			s := n.newSession(id)
			makePersistent(s)
			n.logStore.Meta(s)
			s.Queue().Push(core.Entry{QoS: 1, Msg: m, Broadcast: true})
		}
		require.Less(t, n.logStore.Internals().Bytes.Load(), int64(replication.MaxUnreplicatedBytes))
		acknowledged := false
		wait := ack.NewPending(func(packets.ReasonCode) { acknowledged = true })
		n.logStore.Await(wait, ack.DurabilityQuorum)
		wait.Finish(packets.Success)

		var wg sync.WaitGroup
		wg.Go(func() { n.logStore.Internals().Propose() })
		for stored := 0; stored < sessions; {
			synctest.Wait()
			require.False(t, acknowledged)
			c.apply(n)
			now := len(n.State().Facts().Sessions())
			require.Greater(t, now, stored)
			require.Less(t, now-stored, sessions/2)
			stored = now
		}
		wg.Wait()
		require.True(t, acknowledged)
	})
}

// The log waits for Snapshot, and not for the function that it returns.
func TestSnapshotEncodesRetainedMessagesLater(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const messages = 10_000
	n := newTestNode(t)
	for i := range messages {
		n.b.RetainedStore().Set(&core.Message{TopicName: fmt.Sprint(i), Payload: []byte("x")})
	}
	var write func(io.Writer) error
	var err error
	allocations := alone.AllocsPerRun(t, 1, func() { write, err = n.machine().Snapshot() })
	n.b.RetainedStore().Set(&core.Message{TopicName: "later", Payload: []byte("x")})
	n.b.RetainedStore().Set(&core.Message{TopicName: "7"})
	require.NoError(t, err)
	require.Less(t, allocations, float64(messages/20))
	var snapshot bytes.Buffer
	require.NoError(t, write(&snapshot))
	restored := newTestNode(t)
	restored.setUp(false)
	require.NoError(t, restored.machine().Restore(&snapshot))
	require.Equal(t, messages, restored.b.RetainedStore().Len())
	_, has := restored.b.RetainedStore().Get("7")
	require.True(t, has, "the snapshot has the messages of its own time")
}

// absentLevelCluster is a cluster whose failovers do not wait for offline clients.
type absentLevelCluster struct {
	stubCluster
	membership.Reporter
}

func (absentLevelCluster) FormatLevel() int { return fsm.AbsentLevel }

func (absentLevelCluster) Report() (r membership.Report) { return r }

// succeedFleet returns a node that has applied the eviction of one with offline clients, who have
// subscribed to "t". Its failover has not started.
func succeedFleet(t *testing.T) *testNode {
	t.Helper()
	n := newTestNode(t, "x")
	n.useCluster(absentLevelCluster{stubCluster: n.stub()})
	evictFleet(n)
	require.True(t, n.State().IsHeir("self"))
	return n
}

// evictFleet applies the eviction of the node "x", which has 300 offline clients.
func evictFleet(n *testNode) {
	subscription := engine.AppendSubscription(nil,
		engine.SubscriptionFixture{Filter: "t", QoS: 1}.Build())
	for i := range 300 {
		id := fmt.Sprint("device-", i)
		claimed := n.State().Apply(1, "x", (&fsm.Claim{ClientID: id}).Command()).(fsm.Claimed)
		move := fsm.Move{ClientID: id, Claimed: claimed, What: fsm.None, Expiry: 60}
		n.State().Apply(1, "x", move.Command())
		var e fsm.Encoder
		e.Add(&fsm.Changes{
			ClientID: id, Epoch: claimed.Epoch, Meta: &fsm.Meta{Expiry: 60, DisconnectedAt: time.Now().Unix()},
			Subscriptions: map[string][]byte{"t": subscription},
		})
		n.State().Apply(1, "x", e.Take())
	}
	n.State().SetRoute("x", "t", fsm.Members{All: 1})
	n.machine().NodeDown(9, membership.Node{Name: "x"}, "self")
}

// The node writes the newest format, but an eviction in its log must have the effect that it had
// with earlier releases. Otherwise the entries that follow it would name other owners.
func TestLogOfAReplicatorWithoutReporterIsAppliedByTheFirstLevel(t *testing.T) {
	n := newTestNode(t, "x")
	require.True(t, n.HasLevel(release.OldestLevel))
	evictFleet(n)
	require.False(t, n.State().IsHeir("self"), "routes are inherited from level 6 on")
	require.True(t, n.State().IsOwner("self", "device-7"))
}

func TestFailoverMakesNoAbsentSessionLive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := succeedFleet(t)
		n.Spawn(n.failovers.run)
		require.NoError(t, n.AwaitFailovers(t.Context(), 9))
		m := n.b.Metrics()
		require.Equal(t, []int{300, 300}, []int{m.Sessions, m.SessionSubscriptions})
		n.b.Sessions().From("", func(s *engine.Session) bool {
			require.False(t, n.b.Sessions().IsAwake(s.ClientID()))
			return true
		})
	})
}

// countedProposals is a cluster that applies no proposal.
type countedProposals struct {
	absentLevelCluster
	count *atomic.Int32
}

func (c countedProposals) Propose(context.Context, []byte) (any, error) {
	c.count.Add(1)
	return nil, errs.ErrNotReplicated
}

// Guarantee 5: a node that stops may still become a successor. It gives up the sessions that it
// gets, and owns them until it has left. So their routes must stay until then.
func TestNodeThatStopsKeepsTheRoutesOfItsSessions(t *testing.T) {
	for name, announce := range map[string]func(n *testNode){
		"inherited": func(n *testNode) { n.adoptions.announce(9) },
		"its own": func(n *testNode) {
			n.Spawn(n.Routes().Run)
			n.Routes().AnnounceAgain([]string{"t"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := succeedFleet(t)
				c := countedProposals{n.Replicator().(absentLevelCluster), new(atomic.Int32)}
				n.useCluster(c)
				n.StopReceiving()
				announce(n)
				time.Sleep(time.Second)
				require.Zero(t, c.count.Load())
			})
		})
	}
}

func TestClientThatReturnsHasItsSessionAdoptedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := succeedFleet(t)
		n.adoptions.hurry(9, "device-99")
		require.Equal(t, 1, n.b.Metrics().Sessions)
		s := n.b.Sessions().Wake("device-99")
		n.Spawn(n.failovers.run)
		require.NoError(t, n.AwaitFailovers(t.Context(), 9))
		require.Same(t, s, n.b.Sessions().Wake("device-99"))
		require.Equal(t, 300, n.b.Metrics().Sessions)
	})
}

// A message for sessions that are still to be adopted waits for them, but its publisher's goroutine
// does not. It reaches them as a broadcast and as a held message, and they take it once.
func TestMessageReachesSessionsThatAreNotAdoptedYet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := succeedFleet(t)
		n.b.Internals().SetLife(t.Context())
		go n.b.Internals().StoreBroadcasts()
		batch := n.b.NewBatch()
		beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1}, "publisher")
		n.b.RouteToSessions(batch)
		require.True(t, n.Route(batch))
		batch.Release()
		n.Spawn(n.failovers.run)
		synctest.Wait()
		m := n.b.Metrics()
		require.Equal(t, []int{300, 1}, []int{m.QueuedMessages, m.LongestQueue})
	})
}

// A message may be published on a successor just after the eviction, when the sessions of this node
// have been matched already.
func TestMessageForAnAbsentClientIsHeldUntilItsFailoverBegins(t *testing.T) {
	n := succeedFleet(t)
	for topic, held := range map[string]bool{"t": true, "other": false} {
		batch := n.b.NewBatch()
		beginPublish(batch, &packets.Publish{TopicName: topic, QoS: 1}, "publisher")
		require.Equal(t, held, n.Route(batch), topic)
		batch.Release()
	}
	require.Len(t, n.failovers.held, 1)
	require.EqualValues(t, 9, n.failovers.held[0].failoverIndex)
}

// Guarantee 8: while a message from another node is delivered to a fleet, the messages of other
// publishers pass it, and those of its own publisher do not.
func TestBroadcastHoldsUpOnlyItsOwnPublisher(t *testing.T) {
	n := newTestNode(t, "x")
	n.failovers.advance(9)
	subscribe := func(id, filter string) *engine.Session {
		s := n.newSession(id)
		setExpiry(s, 60)
		sub := engine.SubscriptionFixture{S: s, Filter: filter, QoS: 1}.Build()
		_, err := s.Internals().Subscribe(sub)
		require.NoError(t, err)
		return s
	}
	first := subscribe("first", "all")
	for i := range manySubscriptions {
		subscribe(fmt.Sprint("device-", i), "all")
	}
	last := subscribe("last", "+") // it is matched after the others
	accepted := make(chan string, 3)
	number := uint64(0)
	receive := func(publisher, topic string) {
		number++
		batch := batchOf(engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: topic, QoS: 1}, Publisher: publisher,
			ID: engine.MsgID{Origin: 4, Number: number},
		}.Build())
		forward.StampBatch(batch, forward.BatchID{Index: 9, Number: number})
		n.machine().Receive("x", batch, func(err error) { accepted <- fmt.Sprint(topic, " ", err) })
		clear(batch)
	}

	lockSession(first) // the broadcast stands still
	receive("backend", "all")
	receive("bystander", "passes")
	require.Equal(t, "passes <nil>", <-accepted)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, n.Routing().Wait(ended), "a session must not move without the broadcast")
	receive("backend", "follows")
	receive("bystander", "passes too")
	require.Equal(t, "passes too <nil>", <-accepted)
	unlockSession(first)
	require.ElementsMatch(t, []string{"all <nil>", "follows <nil>"}, []string{<-accepted, <-accepted})
	var topics []string
	last.Queue().Entries(func(e *core.Entry) { topics = append(topics, e.Msg.TopicName) })
	require.Equal(t, []string{"passes", "passes too", "all", "follows"}, topics)
	require.NoError(t, n.Routing().Wait(t.Context()))
}

package node

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// A node that leaves the cluster first refuses messages for sessions that it has not created yet.
// From then on, it must refuse all messages, or it would accept one behind another that it has
// refused. The node that takes over the session would take the earlier one for a repetition.
func TestLeavingNodeAcceptsNothingBehindARefusal(t *testing.T) {
	n := newBareNode(t).n
	q := &n.failovers
	q.done.Store(5)
	require.NoError(t, q.awaitReadableIndex(t.Context(), 5))
	n.StopReceiving()
	require.ErrorIs(t, q.awaitReadableIndex(t.Context(), 6), errs.ErrClosed)
	require.ErrorIs(t, q.awaitReadableIndex(t.Context(), 5), errs.ErrClosed)
}

// [MQTT-3.3.1-1]: a client is connecting to a node while a successor takes over its session. The
// node may fail before the shared store knows that the client is connected. The next successor then
// sees that the client may have got everything that was in the queue.
func TestSuccessorStoresNoClaimThatWasNotServed(t *testing.T) {
	for connectsTo, doubt := range map[string]uint64{"self": 1, "other": 1, "": 0} {
		n := newBareNode(t).n
		useSharedStore(n)
		in := engine.FailoverSession{
			ClientID: "x", Stored: &fsm.Session{Expiry: 60, DisconnectedAt: n.b.Now().Unix()},
			Placement: fsm.Placement{Node: connectsTo, Owner: "self", Epoch: 9, MovedEpoch: 4, FailoverIndex: 2},
		}
		in.Stored.Add(core.Entry{Msg: &core.Message{TopicName: "t"}, Seq: 1, QoS: 1})
		s := n.RestoreSession(&in)
		s.Place().FinishRestore()
		stopExpiry(s)
		l := sessionkv.NewLoader()
		for _, u := range n.SharedWriter().Lane("").Writer.Internals().Units() {
			for _, op := range u.Internals().Ops {
				require.NoError(t, l.Read(op.Key, op.Value))
			}
		}
		l.Session.Top = 1
		applyLoaded(&engine.FailoverSession{Served: 9}, &l.Session)
		require.Equal(t, doubt, l.Session.MaybeSentUpTo, connectsTo)
	}
}

// Guarantee 3: a client connects with Clean Start to the successor of its session, which has not
// created that session yet. The connection waits for it. Otherwise there would be two sessions of
// the client, and the node might not find the one with the connection when another node claims the
// client.
func TestCleanStartWaitsForTheRestoredSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		go n.failovers.run()
		begun := make(chan struct{})
		n.failovers.add(&failover{index: 3, failed: "self", begun: begun, sessions: []engine.FailoverSession{{
			ClientID: "x", Stored: &fsm.Session{Expiry: 60}, Placement: fsm.Placement{Owner: "self", FailoverIndex: 3},
		}}})
		var found *engine.Session
		go func() {
			found, _ = n.currentSession(t.Context(), "x", true)
		}()
		synctest.Wait()
		require.Nil(t, found)
		close(begun)
		synctest.Wait()
		require.NotNil(t, found)
		require.Same(t, n.b.Sessions().Wake("x"), found)

		late := n.newSession("x") // for example because the store could not be read until now
		require.False(t, n.b.Sessions().Internals().PutAfter(nil, late))
		require.True(t, n.b.Sessions().Internals().PutAfter(found, late))
		stopExpiry(found)
		n.cancel()
	})
}

// Guarantee 8: the store works again, and the sessions of a failed node are read while a batch
// waits. The batch also waits until these sessions exist.
func TestBatchWaitsForSessionsThatWereJustRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		useSharedStore(n.clusterNode)
		n.failovers.busy = true
		n.failovers.advance(3)
		looked := make(chan error, 1)
		go func() {
			_, err := n.placement.viewStore("x", 3)
			looked <- err
		}()
		synctest.Wait()
		require.Empty(t, looked)
		n.failovers.finish()
		require.NoError(t, <-looked)
	})
}

// Guarantee 5: this node restores a session while it delivers a message to other sessions. When it
// looked for subscribers, there was no such session, so the message must be held for it.
func TestMessageIsRoutedWhileASessionIsRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		go n.failovers.run()
		n.remote.hold(3, "self", []string{"t"})
		batch := n.b.NewBatch()
		p := packets.Publish{TopicName: "t", QoS: 1}
		beginPublish(batch, &p, "publisher")
		entered := n.Routing().Enter() // as in Broker.route
		batch.Internals().Match()
		n.b.Internals().RouteLocal(batch, false)

		subscribed := storedSubscription("t", 1)
		n.failovers.add(&failover{index: 3, failed: "x", sessions: []engine.FailoverSession{{
			ClientID: "s", Placement: fsm.Placement{Owner: "self", FailoverIndex: 3},
			Stored: &fsm.Session{Expiry: 60, Subscriptions: fsm.SubscriptionsOf(map[string][]byte{"t": subscribed})},
		}}})
		synctest.Wait()
		n.clusterNode.Route(batch)
		n.Routing().Leave(entered)
		batch.Release()
		synctest.Wait()
		s := n.b.Sessions().Wake("s")
		require.Len(t, numbers(s), 1)
		stopExpiry(s)
		n.cancel()
	})
}

// Guarantee 5: changes that were encoded before the node was evicted are proposed before NodeDown
// returns.
//
// A Replicator fails the commands that were proposed until NodeDown has returned, and applies later
// ones when the node has joined again. The node may then have taken over its own sessions, without
// these changes. All nodes would record that the sessions have had QoS 2 messages that they never
// get.
func TestChangesDoNotOutliveTheIncarnation(t *testing.T) {
	n := newTestNode(t)
	entered, resume, down := make(chan struct{}), make(chan struct{}), make(chan struct{})
	n.useCluster(proposalHook{n.stub(), func([]byte) { // a goroutine that is suspended before it enqueues
		close(entered)
		<-resume
	}})
	n.persistentSession("m")
	go n.proposeChanges()
	<-entered
	require.False(t, n.Member.Internals().Terms.Internals().Proposing.TryLock(), "the proposal does not hold the membership")
	go func() {
		n.machine().NodeDown(9, n.identity(), "self")
		close(down)
	}()
	for lock := n.Member.Internals().Terms.Internals().Proposing; lock.TryRLock(); runtime.Gosched() { // until end waits
		lock.RUnlock()
		select {
		case <-down:
			close(resume)
			t.Fatal("NodeDown has returned, so the changes count for the next incarnation")
		default:
		}
	}
	require.Zero(t, n.Term())
	close(resume)
	<-down
}

// Guarantee 5: changes that were not proposed when the node was evicted never are, and whoever
// waits for them gets an error.
func TestChangesOfANodeThatWasEvictedAreCancelled(t *testing.T) {
	for name, before := range map[string]func(*engine.Session){
		"session lives":     func(*engine.Session) {},
		"session has ended": (*engine.Session).End,
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			defer n.cancel()
			before(n.persistentSession("m"))
			p := commandRecorder{n.stub(), new([][]byte)}
			n.useCluster(p)
			r := n.logStore
			a := ack.NewPending(nil)
			r.Await(a, ack.DurabilityQuorum)
			var result packets.ReasonCode
			a.Then(func(code packets.ReasonCode) { result = code })

			n.machine().NodeDown(9, n.identity(), "self")
			r.Internals().Propose()
			require.Empty(t, *p.proposed)
			require.True(t, result.IsError())
		})
	}
}

// Guarantee 5: a session that ends while its node is evicted fails over as the replicated log has
// it. Its end must not delete the restored session from the log.
func TestOutdatedSessionIsNotReleased(t *testing.T) {
	n := newTestNode(t)
	m := n.persistentSession("m")
	lockSession(m)
	cleanUp := m.Internals().MarkEnded()
	unlockSession(m)
	p := commandRecorder{n.stub(), new([][]byte)}
	n.useCluster(p)
	n.machine().NodeDown(9, n.identity(), "self")
	cleanUp()
	require.Empty(t, *p.proposed)
}

// Guarantee 5: the node restores the sessions of a failed node only after it was evicted. They are
// as outdated as those that existed before.
func TestSessionsOfALateFailoverAreOutdated(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancelAndWait()
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "x", Epoch: 3, MovedEpoch: 3}
	n.State().StoreForTest("m").Expiry = 60
	sm := n.machine()
	sm.NodeDown(8, membership.Node{Name: "x"}, "self")
	sm.NodeDown(9, n.identity(), "self")
	p := commandRecorder{n.stub(), new([][]byte)}
	n.useCluster(p)

	n.runFailover(n.failovers.queue[0])
	require.NotNil(t, n.b.Sessions().Wake("m"))
	n.proposeChanges()
	require.Empty(t, *p.proposed)
	n.DiscardAll()
	require.Nil(t, n.b.Sessions().Wake("m"))
}

// Guarantee 6: a retained message that is being routed when the node is evicted must not wait for
// the node's return. It could replace one that its client has published elsewhere since.
func TestRetainedMessageDoesNotWaitForTheNextIncarnation(t *testing.T) {
	n := newTestNode(t)
	p := commandRecorder{n.stub(), new([][]byte)}
	n.useCluster(p)
	n.machine().NodeDown(9, n.identity(), "self")
	for qos := range packets.QoS(2) {
		batch := n.b.NewBatch()
		beginPublish(batch, &packets.Publish{TopicName: "t", QoS: qos, Retain: true}, "p")
		n.Retain(batch.Routed())
		require.Empty(t, *p.proposed)
		require.True(t, qos == 0 || batch.Routed().Wait().Result().IsError())
	}
}

// Guarantee 5: sessions that a node takes over or creates after it has joined again are replicated.
func TestSessionsOfTheNextMembershipAreNotOutdated(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancelAndWait()
	sm := n.machine()
	n.onEvicted()
	n.setUp(true)
	for id, owner := range map[string]string{"own": "self", "of x": "x"} {
		n.State().Facts().Placements[id] = &fsm.Placement{Node: owner, Owner: owner, Epoch: 3, MovedEpoch: 3}
		n.State().StoreForTest(id).Expiry = 60
	}
	n.applyRejoin(7, "self")
	sm.NodeDown(8, membership.Node{Name: "x"}, "self")
	for _, a := range n.failovers.queue[1:] { // the first one discards the earlier sessions
		n.runFailover(a)
	}
	n.persistentSession("new")
	for _, id := range []string{"own", "of x", "new"} {
		s := n.b.Sessions().Wake(id)
		require.False(t, s.Place().IsOutdated(), id)
		stopExpiry(s)
	}
}

// proposalHook is a cluster that calls a function with each proposed command.
type proposalHook struct {
	stubCluster
	propose func(cmd []byte)
}

func (p proposalHook) ProposeAsync(cmd []byte, _ func(any, error)) { p.propose(cmd) }

// becomeSuccessor makes the node the successor of the session "m", and creates the session.
func (s *testNode) becomeSuccessor() *engine.Session {
	s.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
	return s.RestoreSession(&engine.FailoverSession{ClientID: "m", Stored: &fsm.Session{Expiry: 60}})
}

// Guarantee 5: the owner of a moving session gets a QoS 2 message, transfers the session, and fails
// before the replicated log has the message. The node to which the session was moving is the
// successor. The restored session lacks the message, so it must take it when the sender gives it to
// the successor, and only then.
func TestRestoredSessionHasNothingOfAFailedMove(t *testing.T) {
	o := &core.Origin{PacketID: 7, At: 3}
	to := dedup.Recipient{Kind: dedup.Session, Name: "m"}
	for _, order := range []string{
		"install discard restore reroute",
		"install restore discard reroute",
		"install restore reroute discard",
		"restore install discard reroute",
		"restore install reroute discard",
		"restore reroute install discard",
		"install end restore discard reroute",
	} {
		t.Run(order, func(t *testing.T) {
			m := newSessionMove(t)
			defer m.here.cancel()
			m.here.register(m.s)
			m.owner.State().Delivered.Take("p", o, to, false)
			m.transfer()
			whole, err := record.Open(m.whole)
			require.NoError(t, err)
			whole.Byte()
			whole.Uint()
			delivered := &m.here.State().Delivered
			steps := map[string]func(){
				"install": func() { _ = m.here.FinishFetch(m.s, whole) },
				"discard": func() { m.here.DiscardFetched(m.s) },
				"end":     m.s.End,
				"restore": func() { m.here.becomeSuccessor() },
				"reroute": func() { require.True(t, delivered.Take("p", o, to, true), "lost") },
			}
			for step := range strings.FieldsSeq(order) {
				steps[step]()
			}
			require.False(t, delivered.Take("p", o, to, true), "taken twice")
		})
	}
}

// emptyOffer is the answer to CallOffer for a session without subscriptions.
func emptyOffer() *codec.Reader {
	return codec.NewReader(codec.AppendUint(codec.AppendUint(nil, 60), 0))
}

// Guarantee 5: the offer of a session is handled only after this node has taken over the session.
// The restored one may have messages by then, so it stays.
func TestMoveDoesNotReplaceARestoredSession(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	successor := n.becomeSuccessor()
	s, _, err := n.BeginFetch("m", emptyOffer())
	require.ErrorIs(t, err, engine.ErrRetryMove)
	n.DiscardFetched(s)
	require.Same(t, successor, n.b.Sessions().Wake("m"))
	require.Equal(t, engine.PhaseRestoring, successor.Phase())
}

// Guarantee 4: a second move of a session has nothing of the first one, which has failed.
func TestArrivingSessionHasNothingOfAFailedMove(t *testing.T) {
	m := newSessionMove(t)
	defer m.here.cancel()
	m.repeat(5)
	m.here.DiscardFetched(m.s)
	_, _, err := m.here.BeginFetch("m", emptyOffer())
	require.NoError(t, err)
	require.False(t, m.here.State().Delivered.Has("p", &core.Origin{PacketID: 7, At: 6, Again: 6},
		dedup.Recipient{Kind: dedup.Session, Name: "m"}))
}

// Guarantee 5: a move puts its session in place while the node is restoring the session.
func TestRestoredSessionReplacesOneThatArrivesMeanwhile(t *testing.T) {
	for other, stays := range map[engine.Phase]bool{
		engine.PhaseFetching: false, engine.PhaseMoved: false, engine.PhaseOwned: true,
	} {
		t.Run(other.String(), func(t *testing.T) {
			n := newTestNode(t, "x")
			defer n.cancel()
			first, successor := n.newSession("m"), n.newSession("m")
			*first.Internals().Phase = other
			*successor.Internals().Phase = engine.PhaseRestoring
			n.register(first)
			n.Cluster.Internals().PutRestored(nil, successor)
			require.Equal(t, stays, n.b.Sessions().Wake("m") == first)
			require.Equal(t, stays, first.Phase().Lives())
			require.Equal(t, !stays, n.b.Sessions().Wake("m") == successor)
			require.Equal(t, !stays, successor.Phase().Lives())
		})
	}
}

// Guarantee 5: the replicated state names this node as the successor a moment before the failover
// is queued. A CONNECT must wait for the failover even then. Otherwise the failover would bring
// back a session that the client has discarded, or the CONNECT would replace the restored session.
func TestConnectDoesNotOvertakeTheFailover(t *testing.T) {
	for _, cleanStart := range []bool{true, false} {
		n := newTestNode(t, "x")
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 4, FailoverIndex: 8}
		n.register(n.newSession("m")) // what is left of the move
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // so that every wait is an error
		_, err := n.currentSession(ctx, "m", cleanStart)
		require.ErrorIs(t, err, context.Canceled)
		n.failovers.advance(8)
		_, err = n.currentSession(ctx, "m", cleanStart)
		require.NoError(t, err)
		n.cancel()
	}
}

// Guarantee 5: the node becomes the successor while a move removes what is left of an earlier one.
// The moving session must not start to collect then.
func TestMoveNoticesAFailoverThatBeginsMeanwhile(t *testing.T) {
	n := newTestNode(t, "x")
	defer n.cancel()
	old := n.newSession("m")
	result := make(chan error, 1)
	n.register(old)
	lockSession(old)
	go func() { result <- n.Cluster.Internals().PutArriving(n.newSession("m")) }()
	awaitCallOf(t, "(*Session).Abandon")
	n.State().Enter("y", fsm.Member{}) // locks the State, which Facts does not
	n.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self"}
	unlockSession(old)
	require.ErrorIs(t, <-result, engine.ErrRetryMove)
}

// Guarantee 5: a moving session was replaced before it could forget the earlier deliveries. They
// are those of the restored session by now.
func TestReplacedSessionForgetsNoDeliveries(t *testing.T) {
	o := &core.Origin{PacketID: 7, At: 3}
	to := dedup.Recipient{Kind: dedup.Session, Name: "m"}
	n := newTestNode(t, "x")
	defer n.cancel()
	replaced := n.newSession("m")
	n.register(replaced)
	n.becomeSuccessor()
	n.State().Delivered.Take("p", o, to, true)
	replaced.Internals().ForgetEarlierDeliveries()
	require.True(t, n.State().Delivered.Has("p", o, to))
}

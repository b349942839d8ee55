package node

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// allPhases are all phases, in their order.
func allPhases() (all []engine.Phase) {
	for p := engine.PhaseOwned; p <= engine.PhaseEnded; p++ {
		all = append(all, p)
	}
	return all
}

// A session may change only from certain phases to certain others. A session that has ended, or has
// moved to another node, stays in that phase.
func TestPhasesFollow(t *testing.T) {
	follow := map[engine.Phase][]engine.Phase{
		engine.PhaseOwned: {
			engine.PhaseOwned, engine.PhaseFetching, engine.PhaseRestoring, engine.PhaseTransferring, engine.PhaseMoved,
			engine.PhaseEvicted, engine.PhaseEnded,
		},
		engine.PhaseFetching:     {engine.PhaseCommitting, engine.PhaseMoved, engine.PhaseEvicted, engine.PhaseEnded},
		engine.PhaseCommitting:   {engine.PhaseOwned, engine.PhaseMoved, engine.PhaseEvicted, engine.PhaseEnded},
		engine.PhaseRestoring:    {engine.PhaseOwned, engine.PhaseMoved, engine.PhaseEvicted, engine.PhaseEnded},
		engine.PhaseTransferring: {engine.PhaseOwned, engine.PhaseTransferring, engine.PhaseMoved, engine.PhaseEvicted, engine.PhaseEnded},
		engine.PhaseMoved:        {},
		engine.PhaseEvicted:      {},
		engine.PhaseEnded:        {},
	}
	n := newBareNode(t).n
	for _, from := range allPhases() {
		for _, to := range allPhases() {
			s := n.b.Internals().NewSession("client")
			*s.Internals().Phase = from
			require.Equal(t, s.Internals().Enter(to), slices.Contains(follow[from], to), "%v to %v", from, to)
		}
	}
}

// No phase finds the data of the one before it.
func TestDataEndsWithItsPhase(t *testing.T) {
	n := newBareNode(t).n
	for _, from := range allPhases() {
		for _, to := range allPhases() {
			s := n.b.Internals().NewSession("client")
			*s.Internals().Phase, s.PhaseData = from, engine.PhaseData{
				Collected: make([]engine.Collected, 1), Early: make([]engine.Collected, 1), Rewrite: true,
				History: new(dedup.History),
			}
			if s.Internals().Enter(to) {
				require.Equal(t, engine.PhaseData{Since: s.Since}, s.PhaseData, "%v to %v", from, to)
			}
		}
	}
}

// This table has what happens to a QoS 1 message in each phase of a session, for its own
// subscriptions and for shared ones.
func TestPhaseAdmits(t *testing.T) {
	type fate struct{ taken, queued, collected, leaving bool }
	gone := fate{}
	queued := fate{taken: true, queued: true}
	collected := fate{taken: true, collected: true}
	leaving := fate{leaving: true}
	for p, want := range map[engine.Phase][2]fate{ // by its own, by a shared subscription
		engine.PhaseOwned:        {queued, queued},
		engine.PhaseFetching:     {collected, leaving},
		engine.PhaseCommitting:   {queued, leaving},
		engine.PhaseRestoring:    {collected, collected},
		engine.PhaseTransferring: {queued, leaving},
		engine.PhaseMoved:        {gone, gone},
		engine.PhaseEvicted:      {gone, gone},
		engine.PhaseEnded:        {gone, gone},
	} {
		for i, share := range []string{"", "$share/g/t"} {
			t.Run(fmt.Sprint(p, share), func(t *testing.T) {
				n := newTestNode(t)
				s := n.b.Internals().NewSession("client")
				*s.Internals().Phase = engine.PhaseOwned
				s.Internals().Enter(engine.PhaseTransferring) // sets when
				*s.Internals().Phase = p
				sc := n.b.NewBatch()
				defer sc.Release()
				m := &core.Message{TopicName: "t", QoS: 1}
				pk := engine.PublishOfShared(m)
				sc.Routed().Internals().BeginAgain(&pk, m, sc.Nano())
				taken := s.Internals().DeliverQueued(sc, new(engine.Subscription), core.Entry{Msg: m, QoS: 1, Share: share}, "")
				got := fate{taken, s.Queue().Len() > 0, len(s.Collected) > 0, sc.MemberMoving()}
				require.Equal(t, want[i], got)
			})
		}
	}
}

// Guarantee 7: there is no leader for a long time after a session was handed over. The move may be
// agreed as soon as there is one, and would delete what the session has got for its groups.
func TestSessionTravelsUntilItsMoveCannotBeAgreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		s := n.b.Internals().NewSession("client")
		travels := func() bool {
			s.Internals().Mu.Lock()
			defer s.Internals().Mu.Unlock()
			return s.Internals().IsMoving()
		}
		s.Internals().Mu.Lock()
		s.Internals().Enter(engine.PhaseTransferring)
		s.Internals().StartExpiry(time.Second)
		s.Internals().Mu.Unlock()
		(*stateMachine)(n.clusterNode).ServingChanged(false)
		time.Sleep(2 * membership.MoveTimeout)
		require.True(t, travels())
		(*stateMachine)(n.clusterNode).ServingChanged(true)
		require.True(t, travels())
		time.Sleep(membership.MoveTimeout)
		require.False(t, travels())
		s.End()
	})
}

// A subscription ends after a message was routed to it, and before the session has the message. The
// session gets the message only if it has another subscription for it.
func TestMessageThatCameTooLateForASubscription(t *testing.T) {
	for _, other := range []string{"t", "u", "$share/g/t"} {
		n := newTestNode(t)
		s := n.subscriber("client", "+")
		sub := s.Internals().Subs["+"]
		n.subscribe(s, other)
		require.NotNil(t, s.Internals().Unsubscribe("+"))
		sc := n.b.NewBatch()
		m := &core.Message{TopicName: "t", QoS: 1}
		pk := engine.PublishOfShared(m)
		sc.Routed().Internals().BeginAgain(&pk, m, sc.Nano())
		require.Equal(t, other == "t", n.b.Internals().Deliver(sc, sub, 1, false, nil, ""))
		sc.Release()
	}
}

// storeFailures make a node refuse messages of other nodes, until the returned function is called.
var storeFailures = map[string]func(n *testNode) (works func()){
	"it could not write": func(n *testNode) (works func()) {
		n.finishChange(9)
		h := &*n.SharedWriter().Writer.Internals().Health
		*h.Internals().Since = time.Now()
		h.Internals().Phase.Store(uint32(kv.RefusingWrites))
		return func() { h.Internals().Works() }
	},
	"it could not read sessions": func(n *testNode) (works func()) {
		n.Member.Internals().AppliedAt.Store(9)
		n.failovers.markUnreadable([]*fsm.Session{{Subscriptions: map[string][]byte{"t": nil}}})
		return func() {
			n.failovers.markReadable()
			n.finishChange(9)
		}
	},
}

// Guarantee 5: a node has refused a message of another node while the shared store failed. When the
// store works again, newer ones wait until that node has heard of the refusal. Otherwise the heir
// would take the refused message for one that the session has had, and it would be lost. See
// TestChaosWithSharedStoreOnDisk with the seed 1798050976798391.
func TestNothingIsAcceptedRightBehindARefusal(t *testing.T) {
	for name, refuse := range storeFailures {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				useSharedStore(n.clusterNode)
				s := n.subscriber("m", "t")
				*s.Internals().Expiry, *s.Internals().Durable = 60, true
				queued := func() int {
					s.Internals().Mu.Lock()
					defer s.Internals().Mu.Unlock()
					return s.Queue().Len()
				}
				began := time.Now()
				*n.Member.Internals().Replicator = callRecorder{n.Replicator(), func(string) ([]byte, error) {
					if time.Since(began) < time.Minute {
						return nil, errors.New("no answer")
					}
					return nil, nil
				}, new([]string)}
				works := refuse(n)
				var refused atomic.Bool
				receive := func() {
					r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: engine.MsgID{Origin: 4}}.Build()
					b := engine.AppendForward(forward.NewBatchBuffer(), r, nil)
					forward.StampBatch(b, forward.BatchID{Index: 9, Number: 1})
					(*stateMachine)(n.clusterNode).Receive("x", b,
						func(err error) { refused.Store(err != nil) })
				}
				receive()
				require.True(t, refused.Load())
				works()
				for range 2 {
					go receive()
					synctest.Wait()
					require.Equal(t, time.Since(began) >= time.Minute, queued() > 0)
					time.Sleep(2 * time.Minute)
					synctest.Wait()
				}
				require.Equal(t, 2, queued())
			})
		})
	}
}

// The sender has heard of a refusal when it has handled the results of all batches up to that one.
func TestRefusalIsHeardWhenTheBatchIsSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.publishThen("x", "1", packets.ServerUnavailable)
		n.publishThen("x", "2", packets.Success)
		n.Forwarder.Peer("x").Flush()
		heard := false
		go func() {
			req := codec.AppendUint(membership.NewRequest(membership.CallAwaitRejected), 1)
			_, err := (*stateMachine)(n.clusterNode).Serve(t.Context(), "x", req)
			heard = err == nil
		}()
		synctest.Wait()
		require.False(t, heard)
		batches := n.takeBatches()
		batches[0].done(errors.New("refused"))
		synctest.Wait()
		require.True(t, heard)
		batches[1].done(nil)
	})
}

// Guarantee 8: the shared store recovers while this node handles a batch from another node. It has
// refused a message of the batch, so it must refuse later ones as well. Otherwise the subscriber
// would get them before the refused one, which the publisher sends again.
func TestBatchIsRefusedToItsEnd(t *testing.T) {
	for name, refuse := range storeFailures {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			useSharedStore(n.clusterNode)
			s := n.subscriber("m", "t")
			*s.Internals().Expiry, *s.Internals().Durable = 60, true
			works := refuse(n)
			sc := n.b.NewBatch()
			var err error
			nodeBatchOf(sc).store, err = n.placement.viewStore("x", 9)
			require.NoError(t, err)
			for range 2 {
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: engine.MsgID{Origin: 4, Number: 1},
				}.Build()
				in := &inbound{id: forward.BatchID{Index: 9}}
				in.wait.SetUp(in)
				n.receiveOne(sc, codec.NewReader(engine.AppendForward(nil, r, nil)), in)
				code := in.wait.Result()
				require.Equal(t, packets.ImplementationSpecificError, code)
				works()
			}
			require.Zero(t, s.Queue().Len())
		})
	}
}

// Guarantee 4: a QoS 2 message is refused because the shared store does not respond. It must not be
// recorded as delivered, so that the subscriber gets it when the publisher sends it again.
func TestRefusedMessageMayComeAgain(t *testing.T) {
	n := newTestNode(t)
	useSharedStore(n.clusterNode)
	s := n.b.Internals().NewSession("client")
	*s.Internals().Expiry = max(s.Expiry(), 60)
	s.Internals().SetDurable(true)
	deliver := func(again uint64) packets.ReasonCode {
		sc := n.b.NewBatch()
		defer sc.Release()
		m := &core.Message{
			TopicName: "t", QoS: 2, Publisher: "pub",
			Origin: &core.Origin{PacketID: 7, At: n.Clock().Next(), Again: again},
		}
		pk := engine.PublishOfShared(m)
		sc.Routed().Internals().BeginAgain(&pk, m, sc.Nano())
		*sc.Routed().Internals().Origin = m.Origin
		require.True(t, s.Internals().DeliverQueued(sc, new(engine.Subscription), core.Entry{Msg: m, QoS: 2}, ""))
		code := packets.Success
		if a := sc.Routed().Wait(); a != nil {
			a.Then(func(c packets.ReasonCode) { code = c })
		}
		return code
	}
	n.SharedWriter().Writer.Internals().Health.Internals().Phase.Store(uint32(kv.RefusingWrites))
	require.Equal(t, packets.ImplementationSpecificError, deliver(0))
	require.Zero(t, s.Queue().Len())
	n.SharedWriter().Writer.Internals().Health.Internals().Phase.Store(uint32(kv.Healthy))
	require.Equal(t, packets.Success, deliver(n.Clock().Next()))
	require.Equal(t, 1, s.Queue().Len())
	require.Equal(t, packets.Success, deliver(n.Clock().Next()))
	require.Equal(t, 1, s.Queue().Len(), "and not twice")
}

// Guarantee 7: the same for a member of a shared group.
func TestRefusedMessageMayComeAgainToAGroup(t *testing.T) {
	n := newTestNode(t)
	useSharedStore(n.clusterNode)
	s := n.b.Internals().NewSession("client")
	*s.Internals().Expiry = 60
	s.Internals().SetDurable(true)
	m := &core.Message{
		TopicName: "t", QoS: 2, Publisher: "pub",
		Origin: &core.Origin{PacketID: 7, At: n.Clock().Next()},
	}
	for _, phase := range []kv.HealthState{kv.RefusingWrites, kv.Healthy} {
		n.SharedWriter().Writer.Internals().Health.Internals().Phase.Store(uint32(phase))
		sc := n.b.NewBatch()
		pk := engine.PublishOfShared(m)
		sc.Routed().Internals().BeginAgain(&pk, m, sc.Nano())
		*sc.Routed().Internals().Origin = m.Origin
		require.True(t, n.b.Internals().DeliverAcked(sc, engine.SubscriptionFixture{S: s}.Build(), 2, false, nil, "$share/g/t"))
		require.Equal(t, phase == kv.Healthy,
			n.State().Delivered.Has("pub", m.Origin, dedup.GroupOf("$share/g/t")))
	}
}

// Guarantee 3: a client's session ended with its connection to a lost node. While its heir removes
// the session, the client connects again. The removal must not delete the record of the new
// connection.
func TestEndOfAnInheritedSessionReleasesNobody(t *testing.T) {
	for name, claimedBy := range map[string]string{
		"claimed here":      "self",
		"claimed elsewhere": "other", "not claimed": "",
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "other")
			var proposed [][]byte
			*n.Member.Internals().Replicator = commandRecorder{n.Replicator().(stubCluster), &proposed}
			n.State().Facts().Placements["client"] = &fsm.Placement{
				Node: claimedBy, Owner: "self", Epoch: 9, MovedEpoch: 3,
				FailoverIndex: 5,
			}
			s := n.RestoreSession(&engine.FailoverSession{
				ClientID: "client", Stored: &fsm.Session{},
				Placement: *n.State().Facts().Placements["client"],
			})
			s.FinishRestore()
			s.End()
			synctest.Wait() // its time is over as well
			for _, cmd := range proposed {
				if bytes.HasPrefix(cmd, fsm.ReleaseCommand("client", 0)[:2]) {
					(*stateMachine)(n.clusterNode).Apply(1, "self", cmd)
				}
			}
			require.Equal(t, claimedBy != "", n.State().Placement("client") != nil, name)
		})
	}
}

// Guarantee 4: a node was killed and has restarted. Until it has caught up with the replicated log,
// its state may be old, so it does not hand over sessions.
func TestNodeThatIsNotUpHandsOutNoSessions(t *testing.T) {
	n := newBareNode(t).n
	n.State().Facts().Placements["client"] = &fsm.Placement{Node: "x", Owner: "self", Epoch: 9, MovedEpoch: 3}
	n.State().StoreForTest("client").Expiry = 60
	for _, kind := range []byte{membership.CallOffer, membership.CallFetch} {
		req := codec.AppendUint(codec.AppendString(membership.NewRequest(kind), "client"), 9)
		_, err := (*stateMachine)(n).Serve(t.Context(), "x",
			codec.AppendUint(codec.AppendBool(req, false), 0))
		require.ErrorIs(t, err, membership.ErrNotJoined)
	}
}

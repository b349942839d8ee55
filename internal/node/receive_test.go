package node

import (
	"bytes"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// storeFailures make a node refuse messages of other nodes, until the returned function is called.
var storeFailures = map[string]func(n *testNode) (works func()){
	"it could not write": func(n *testNode) (works func()) {
		n.finishChange(9)
		h := n.SharedWriter().Lane("").Writer.Internals().Health
		*h.Internals().Since = time.Now()
		h.Internals().Phase.Store(uint32(kv.RefusingWrites))
		return func() { h.Internals().Works() }
	},
	"it could not read sessions": func(n *testNode) (works func()) {
		n.Member.Internals().AppliedAt.Store(9)
		n.failovers.markUnreadable([]*fsm.Session{{Subscriptions: fsm.SubscriptionsOf(map[string][]byte{"t": nil})}})
		return func() {
			n.failovers.markReadable()
			n.finishChange(9)
		}
	},
}

// Guarantee 5: a node has refused a message of another node while the shared store failed. When the
// store works again, newer ones wait until that node has heard of the refusal. Otherwise the
// successor would take the refused message for one that the session has had, and it would be lost.
func TestNothingIsAcceptedRightBehindARefusal(t *testing.T) {
	for name, refuse := range storeFailures {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				useSharedStore(n.clusterNode)
				s := n.subscriber("m", "t")
				markPersistent(s)
				queued := func() int {
					lockSession(s)
					defer unlockSession(s)
					return s.Queue().Len()
				}
				began := time.Now()
				n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) {
					if time.Since(began) < time.Minute {
						return nil, errors.New("no answer")
					}
					return nil, nil
				}, new([]string)})
				works := refuse(n)
				var refused atomic.Bool
				receive := func() {
					r := engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: engine.MsgID{Origin: 4}}.Build()
					b := batchOf(r)
					forward.StampBatch(b, forward.BatchID{Index: 9, Number: 1})
					n.machine().Receive("x", b,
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
func TestRefusalIsKnownWhenTheBatchHasItsResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.publishThen("x", "1", packets.ServerUnavailable)
		n.publishThen("x", "2", packets.Success)
		n.Forwarder.Peer("x").Flush()
		heard := false
		go func() {
			req := codec.AppendUint(membership.NewRequest(membership.CallAwaitRejected), 1)
			_, err := n.machine().Serve(t.Context(), "x", req)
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
			markPersistent(s)
			works := refuse(n)
			batch := n.b.NewBatch()
			var err error
			nodeBatchOf(batch).store, err = n.placement.viewStore("x", 9)
			require.NoError(t, err)
			for range 2 {
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: engine.MsgID{Origin: 4, Number: 1},
				}.Build()
				in := &inbound{id: forward.BatchID{Index: 9}}
				in.wait.SetUp(in)
				n.receiveOne(batch, codec.NewReader(engine.AppendForward(nil, r, nil)), in)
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
	s := n.newSession("client")
	makePersistent(s)
	deliver := func(again uint64) packets.ReasonCode {
		batch := n.b.NewBatch()
		defer batch.Release()
		m := &core.Message{
			TopicName: "t", QoS: 2, Publisher: "pub",
			Origin: &core.Origin{PacketID: 7, At: n.Clock().Next(), Again: again},
		}
		beginAgain(batch, m)
		setOrigin(batch, m.Origin)
		require.True(t, s.Internals().DeliverQueued(batch, new(engine.Subscription), &core.Entry{Msg: m, QoS: 2}, ""))
		code := packets.Success
		if a := batch.Routed().Wait(); a != nil {
			a.Then(func(c packets.ReasonCode) { code = c })
		}
		return code
	}
	setHealth(n.SharedWriter().Lane(""), kv.RefusingWrites)
	require.Equal(t, packets.ImplementationSpecificError, deliver(0))
	require.Zero(t, s.Queue().Len())
	setHealth(n.SharedWriter().Lane(""), kv.Healthy)
	require.Equal(t, packets.Success, deliver(n.Clock().Next()))
	require.Equal(t, 1, s.Queue().Len())
	require.Equal(t, packets.Success, deliver(n.Clock().Next()))
	require.Equal(t, 1, s.Queue().Len(), "and not twice")
}

// Guarantee 7: the same for a member of a shared group.
func TestRefusedMessageMayComeAgainToAGroup(t *testing.T) {
	n := newTestNode(t)
	useSharedStore(n.clusterNode)
	s := n.newSession("client")
	makePersistent(s)
	m := &core.Message{
		TopicName: "t", QoS: 2, Publisher: "pub",
		Origin: &core.Origin{PacketID: 7, At: n.Clock().Next()},
	}
	for _, phase := range []kv.HealthState{kv.RefusingWrites, kv.Healthy} {
		setHealth(n.SharedWriter().Lane(""), phase)
		batch := n.b.NewBatch()
		beginAgain(batch, m)
		setOrigin(batch, m.Origin)
		require.True(t, n.b.Internals().DeliverAcked(batch, engine.SubscriptionFixture{S: s}.Build(), 2, false, nil, "$share/g/t"))
		require.Equal(t, phase == kv.Healthy,
			n.State().Delivered.Has("pub", m.Origin, dedup.GroupOf("$share/g/t")))
	}
}

// Guarantee 3: a client's session ended with its connection to a failed node. While its successor
// removes the session, the client connects again. The removal must not delete the record of the new
// connection.
func TestEndOfARestoredSessionReleasesNobody(t *testing.T) {
	for name, claimedBy := range map[string]string{
		"claimed here":      "self",
		"claimed elsewhere": "other", "not claimed": "",
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newTestNode(t, "other")
			var proposed [][]byte
			n.useCluster(commandRecorder{n.stub(), &proposed})
			n.State().Facts().Placements["client"] = &fsm.Placement{
				Node: claimedBy, Owner: "self", Epoch: 9, MovedEpoch: 3,
				FailoverIndex: 5,
			}
			s := n.RestoreSession(&engine.FailoverSession{
				ClientID: "client", Stored: &fsm.Session{},
				Placement: *n.State().Placement("client"),
			})
			s.Place().FinishRestore()
			s.End()
			synctest.Wait() // its time is over as well
			for _, cmd := range proposed {
				if bytes.HasPrefix(cmd, fsm.ReleaseCommand("client", 0)[:2]) {
					n.machine().Apply(1, "self", cmd)
				}
			}
			require.Equal(t, claimedBy != "", n.State().Placement("client") != nil, name)
		})
	}
}

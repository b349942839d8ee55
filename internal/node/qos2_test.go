package node

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 4: if a QoS 2 message is refused for a reason after which some subscribers may have it,
// its packet identifier stays in use. The client then repeats the message, and those who have it
// recognise it. If nobody has the message, the identifier is free for the next one.
func TestPossibleDeliveryKeepsTheExchange(t *testing.T) {
	for _, c := range []struct {
		code packets.ReasonCode
		over bool
	}{
		{packets.ServerUnavailable, false},
		{packets.ServerShuttingDown, false},
		// a store fails that somebody needs, and others may have the message
		{packets.ImplementationSpecificError, false},
		{packets.QuotaExceeded, true},
	} {
		t.Run(c.code.String(), func(t *testing.T) {
			n := newTestNode(t)
			s := n.newSession("pub")
			markPersistent(s)
			slot := engine.AckSlot{ID: 7, Type: packets.TypePubRec}
			p := allocate(&slot.Pending)
			s.Queue().ReserveID(7, p)
			s.Internals().Routed(slot, ack.DurabilityMemory, c.code)
			taken, said := n.logStore.Internals().Changes(s).Received[7]
			require.Equal(t, c.over, said, "that the identifier is free is for all to hear")
			require.False(t, taken.Taken)
			_, pending := s.Queue().Pending(7)
			require.False(t, pending)
		})
	}
}

// Guarantee 4: a session moves to this node, and the cluster has not committed the move yet. If a
// publisher repeats a message that the session has, the session does not get it again.
func TestMessageComesAgainWhileASessionArrives(t *testing.T) {
	for name, arrives := range map[string]func(*engine.Session){
		"has come": func(s *engine.Session) {
			known := &s.Internals().B.Cluster().State().Delivered
			setPhase(s, engine.PhaseCommitting)
			s.Internals().PhaseData().History = known.ReadHistory(codec.NewReader(known.AppendHistory(nil, "m")), "m")
		},
		"is kept here": func(s *engine.Session) { makePersistent(s) },
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			m := n.subscriber("m", "t")
			origin := core.Origin{PacketID: 7, At: 3}
			n.State().Delivered.Agree("p", &origin, dedup.Recipient{Kind: dedup.Session, Name: "m"})
			arrives(m)
			for number, at := range []uint64{5, 6} {
				o := core.Origin{PacketID: 7, At: at}
				if number == 0 {
					o.Again = 5
				}
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p",
					ID: engine.MsgID{Origin: 4, Number: uint64(number)}, Origin: &o,
				}.Build()
				n.machine().Receive("x", batchOf(r),
					func(error) {})
				var fresh []bool
				m.Queue().Entries(func(e *core.Entry) { fresh = append(fresh, e.Fresh) })
				require.Len(t, fresh, number, "message %d", number)
				require.NotContains(t, fresh, false)
			}
		})
	}
}

// Guarantee 4: a publisher repeats a message while the subscriber's session moves to this node.
// Perhaps only the old owner knows that the session has the message. It says so when it transfers
// the session, even if the exchange is complete by then, and this node drops the repetition.
func TestMessageComesAgainWhileASessionIsOnItsWay(t *testing.T) {
	h := dedup.Recipient{Kind: dedup.Session, Name: "m"}
	for name, knows := range map[string]func(t *testing.T, owner *testNode, first *core.Origin,
		again func(*testNode)){
		"its owner alone knows": func(t *testing.T, owner *testNode, first *core.Origin,
			_ func(*testNode),
		) {
			require.True(t, owner.State().Delivered.Take("p", first, h, false))
		},
		"all nodes knew": func(_ *testing.T, owner *testNode, first *core.Origin, _ func(*testNode)) {
			owner.State().Delivered.Agree("p", first, h)
		},
		"the exchange is over": func(t *testing.T, owner *testNode, first *core.Origin,
			again func(*testNode),
		) {
			require.True(t, owner.State().Delivered.Take("p", first, h, false))
			again(owner)
			owner.State().Delivered.End("p", dedup.KeyOf(first), math.MaxUint64)
		},
	} {
		t.Run(name, func(t *testing.T) {
			owner, here := newTestNode(t, "x"), newTestNode(t, "x")
			old, s := owner.subscriber("m", "t"), here.subscriber("m", "t")
			markPersistent(old)
			owner.register(old)
			owner.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "self", Epoch: 2}
			propagateRoutes(owner)
			_, err := owner.offer(t.Context(), "m", 2, false, false)
			require.NoError(t, err)
			setPhase(s, engine.PhaseFetching)
			receive := func(n *testNode, number uint64, again uint64) {
				o := core.Origin{PacketID: 7 + uint16(number), At: 5, Again: again}
				r := engine.RoutedFixture{
					Packet: &packets.Publish{TopicName: "t", QoS: 2}, Publisher: "p",
					ID: engine.MsgID{Origin: 4, Number: number}, Origin: &o,
				}.Build()
				n.machine().Receive("x", batchOf(r),
					func(error) {})
			}
			receive(here, 0, 5)
			receive(here, 1, 0) // another message, with an identifier that was used before
			require.Len(t, s.Internals().PhaseData().Collected, 2)
			knows(t, owner, &core.Origin{PacketID: 7, At: 3}, func(n *testNode) { receive(n, 0, 5) })
			owner.State().Delivered.Agree("p", &core.Origin{PacketID: 8, At: 3}, h)
			whole := transferOf(t, old, 1, 0)
			here.State().Delivered.End("p", dedup.Key{PacketID: 7}, math.MaxUint64)
			require.NoError(t, here.FinishFetch(s, whole))
			var got []uint64
			s.Queue().Entries(func(e *core.Entry) {
				require.True(t, e.Fresh)
				got = append(got, e.Msg.ID.Number)
			})
			require.Equal(t, []uint64{1}, got)
			require.False(t, here.State().Delivered.Has("p", &core.Origin{PacketID: 7, At: 3}, h),
				"it is over, and would be taken for what comes next with the identifier")
		})
	}
}

// Guarantee 4: a node asks the others whether a member of a shared group has a message. One node
// fails during the question, and its successor had already answered. The successor is asked again,
// and answers after it has taken over the sessions.
func TestSuccessorIsAskedAgainWhoHasAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		successor, n := newTestNode(t, "x"), newTestNode(t, "successor", "x")
		m := &core.Message{Publisher: "p", Origin: &core.Origin{PacketID: 7, At: 9, Again: 5}}
		asked := 0
		n.useCluster(callHandler{n.Replicator(), func(ctx context.Context, node string, req []byte) ([]byte, error) {
			if node == "successor" {
				asked++
				return successor.machine().Serve(ctx, "self", req)
			}
			n.State().Leave(9, "x")
			n.finishChange(9)
			go func() {
				time.Sleep(100 * time.Millisecond)
				successor.State().Delivered.Agree("p", &core.Origin{PacketID: 7, At: 3},
					dedup.Recipient{Kind: dedup.Group, Name: testGroup})
				successor.finishChange(9)
			}()
			return nil, errs.ErrNodeLost
		}})
		has, err := n.anyNodeDelivered(t.Context(), m, testGroup)
		require.NoError(t, err)
		require.True(t, has)
		require.Equal(t, 2, asked)
	})
}

// Guarantee 4: a publisher completes a QoS 2 exchange and starts the next one with the same packet
// identifier. The end of the first exchange is replicated late, after the second message was
// delivered. It must not delete the record of who has the second message. Otherwise the subscribers
// would get this message twice if the publisher's node failed.
func TestEndOfAnExchangeDoesNotEndTheNext(t *testing.T) {
	h := dedup.Recipient{Kind: dedup.Session, Name: "subscriber"}
	for name, end := range map[string]func(n *clusterNode, pub *engine.Session) []byte{
		"replicated log": func(n *clusterNode, pub *engine.Session) []byte {
			n.b.Internals().Journal.Completed(pub, 7)
			return changesNow(pub)
		},
		"session begun anew": func(n *clusterNode, pub *engine.Session) []byte {
			n.b.Internals().Journal.Forget(pub)
			return changesNow(pub)
		},
		"shared store": func(n *clusterNode, pub *engine.Session) []byte {
			return append(fsm.DedupRecordsCommand(), pub.Place().DedupRecordForRelease(7)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newBareNode(t)
			n := a.n
			pub := n.newSession("pub")
			setEpoch(pub, 1)
			a.Facts().Placements["pub"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
			a.StoreForTest("pub").Expiry = 60
			first := &core.Origin{PacketID: 7, At: n.Clock().Next()}
			require.True(t, a.Delivered.Take("pub", first, h, false))
			require.True(t, a.Delivered.Arrive("pub", first))
			ended := end(n, pub)

			second := &core.Origin{PacketID: 7, At: n.Clock().Next()}
			require.True(t, a.Delivered.Take("pub", second, h, false), "it is another message")
			require.True(t, a.Delivered.Arrive("pub", second), "it is another message")
			n.machine().Apply(1, "self", ended)

			since := n.Clock().Next()
			again := &core.Origin{PacketID: 7, At: n.Clock().Next(), Again: since}
			require.False(t, a.Delivered.Take("pub", again, h, false), "the subscriber has had it")
			require.False(t, a.Delivered.Arrive("pub", again),
				"those whose sessions do not last have had it")
		})
	}
}

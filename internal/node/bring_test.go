package node

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

type withBarrier struct{ membership.Replicator }

func (withBarrier) Barrier(context.Context) error { return nil }

// bringFromX lets n fetch the empty session "m" from the node x, and collect one message during the
// first attempt. It calls asked for each request, and returns the session and the requests.
func bringFromX(n *sending, asked func(kind byte, old *engine.Session)) (s *engine.Session, kinds []byte) {
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "x", Epoch: 2}
	old := newSending(n.t).b.Internals().NewSession("m")
	first := true
	*n.Member.Internals().Replicator = withBarrier{answering{n.Replicator(), func(_ context.Context, _ string, req []byte) ([]byte, error) {
		kind := req[len(record.New())]
		kinds = append(kinds, kind)
		asked(kind, old)
		switch kind {
		case membership.CallOffer:
			*old.Internals().Offered, *old.Internals().Duplicates = new(engine.TransferOffer), nil
			return codec.AppendUint(codec.AppendUint(membership.NewAnswer(engine.AnswerSession), 60), 0), nil
		case membership.CallFetch:
			if first {
				first = false
				n.b.Sessions().Get("m").Internals().Collect(core.Entry{QoS: 2, Msg: &core.Message{
					ID: engine.MsgID{Origin: 1, Number: engine.MaxDuplicates}, TopicName: "t", QoS: 2,
				}}, "", nil)
			}
			return old.Internals().EncodeTransfer(n.AppliedIndex(), 0)
		}
		return codec.AppendUint(codec.AppendUint(record.New(), 0), 0), nil
	}}}
	m := fsm.Move{ClientID: "m", Claimed: fsm.Claimed{Epoch: 2, Owner: "x"}}
	s, err := n.fetch(n.t.Context(), &m, false)
	require.NoError(n.t, err)
	return s, kinds
}

// Guarantee 4: if the home cannot tell which repetitions it has dropped since the move began, the
// next home drops what it has collected, and begins again [MQTT-4.3.3-10].
func TestMoveBeginsAgainIfRepetitionsAreUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(n *sending, old *engine.Session)
		gets      int
	}{
		"they are known":    {func(*sending, *engine.Session) {}, 1},
		"the home restarts": {func(n *sending, _ *engine.Session) { n.failovers.advance(9) }, 0},
		"there are too many": {func(_ *sending, old *engine.Session) {
			for number := range uint64(engine.MaxDuplicates + 1) {
				old.Internals().RecordDuplicate(engine.MsgID{Origin: 1, Number: number})
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, first := newSending(t, "x"), true
				defer (*n.Member.Internals().Cancel)()
				s, _ := bringFromX(n, func(kind byte, old *engine.Session) {
					if kind == membership.CallFlush && first {
						first = false
						c.meanwhile(n, old)
					}
				})
				require.Equal(t, c.gets, s.Queue().Len())
			})
		})
	}
}

// Guarantee 2: with a shared store, the next home has accepted what it has collected without
// storing it. The last home stores these messages before the move is proposed.
func TestLastHomeStoresWhatWasCollected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		defer (*n.Member.Internals().Cancel)()
		shareStore(n.clusterNode)
		_, kinds := bringFromX(n, func(kind byte, _ *engine.Session) {
			if kind == membership.CallStoreRouted {
				require.NotNil(t, *n.b.Sessions().Get("m").Internals().Move, "later messages wait for this node")
			}
		})
		require.Equal(t, membership.CallStoreRouted, kinds[len(kinds)-1])
	})
}

// Guarantee 2: a repetition is accepted only when the first transmission is stored.
func TestRepetitionWaitsForTheMove(t *testing.T) {
	m := newMoving(t)
	m.handOver()
	m.install()
	*m.s.Internals().Move = new(engine.PendingMove)
	m.repeat(5)
	m.repeat(6)
	require.Len(t, (*m.s.Internals().Move).Internals().Waits, 2)
	m.s.EndMove(packets.Success)
}

// Guarantee 8: a batch of a lost node is still being received when the session arrives. Earlier
// messages of that node may be missing, so the move begins again.
func TestMoveBeginsAgainAfterALateBatchOfALostNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMoving(t)
		m.here.State().Leave(1, "x")
		m.here.failovers.advance(1)
		m.handOver()
		whole, err := record.Open(m.whole)
		require.NoError(t, err)
		whole.Byte()
		receiving := m.here.Routing().Enter()
		result := make(chan error, 1)
		go func() { result <- m.here.complete(t.Context(), m.s, "y", whole, 0) }()
		synctest.Wait()
		m.s.Internals().Collect(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", QoS: 1}}, "", nil)
		m.here.Routing().Leave(receiving)
		require.ErrorIs(t, <-result, engine.ErrRetryMove)
	})
}

// Guarantee 2: if the cluster removes the next home just before it proposes the move, the messages
// that wait for the move are refused. Otherwise they would wait for ever.
func TestMessagesDoNotWaitForAMoveThatIsNotProposed(t *testing.T) {
	m := newMoving(t)
	m.handOver()
	m.install()
	*m.s.Internals().Move = new(engine.PendingMove)
	m.repeat(5)
	a := (*m.s.Internals().Move).Internals().Waits[0]
	m.s.Internals().Disown(engine.PhaseEvicted)
	homes := sharedPlacement{n: m.here.clusterNode}
	require.ErrorIs(t, homes.commitMove(t.Context(), m.s, fsm.Move{}), engine.ErrSuperseded)
	require.Equal(t, packets.ServerUnavailable, a.Result())
}

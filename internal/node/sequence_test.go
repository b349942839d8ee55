package node

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// ownerWithStore is a node with the persistent session "m", and with a shared store that can fail.
type ownerWithStore struct {
	*testNode
	s    *engine.Session
	last uint64
}

func newOwnerWithStore(t *testing.T) *ownerWithStore {
	t.Helper()
	h := &ownerWithStore{testNode: newTestNode(t, "x")}
	useSharedStore(h.clusterNode)
	h.s = h.subscriber("m", "t")
	markPersistent(h.s)
	h.useCluster(callHandler{h.Replicator(), func(context.Context, string, []byte) ([]byte, error) {
		return record.New(), nil // the other node has heard of all refusals
	}})
	return h
}

func (h *ownerWithStore) storeIs(p kv.HealthState) {
	setHealth(h.SharedWriter().Lane(""), p)
}

// takes reports whether the session takes the next message of a publish sequence.
func (h *ownerWithStore) takes(number uint64) bool {
	h.last++
	r := engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p",
		ID: engine.MsgID{Origin: 4, Number: h.last}, Sequence: core.SequenceID{Origin: 4, Number: number},
	}.Build()
	before := h.s.Queue().Len()
	batch := batchOf(r)
	forward.StampBatch(batch, forward.BatchID{Index: h.AppliedIndex(), Number: h.last})
	h.machine().Receive("x", batch, func(error) {})
	return h.s.Queue().Len() > before
}

// [MQTT-4.6.0-5]: after a refusal, a session takes nothing of the same publish sequence, although
// the store works again.
func TestSessionTakesNothingOfAFailedSequence(t *testing.T) {
	h := newOwnerWithStore(t)
	require.True(t, h.takes(1))
	h.storeIs(kv.RefusingWrites)
	require.False(t, h.takes(1))
	h.storeIs(kv.Healthy)
	require.False(t, h.takes(1))
	require.True(t, h.takes(2))
}

// [MQTT-4.3.3-10]: the next owner collects all messages except those of the sequences that had
// failed at the offer. The previous owner takes the same ones, since only it recognises
// repetitions.
func TestOfferedSessionTakesWhatItsNextOwnerCollects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newOwnerWithStore(t)
		h.storeIs(kv.RefusingWrites)
		require.False(t, h.takes(1))
		_, err := h.s.Place().EncodeOffer()
		require.NoError(t, err)
		require.False(t, h.takes(1))
		require.True(t, h.takes(2))
		time.Sleep(membership.MoveTimeout)
		require.False(t, h.takes(2), "the move has failed")
	})
}

// [MQTT-4.6.0-5]: a node has refused a message and fails. The next message of the publish sequence
// tells the successor that the sequence has failed, and its publisher gets an error.
func TestSuccessorLearnsOfAFailedSequence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		id := core.SequenceID{Origin: 4, Number: 1}
		defer n.cancel()
		var codes []packets.ReasonCode
		for range 2 {
			batch := n.b.NewBatch()
			beginPublish(batch, &packets.Publish{TopicName: "t", QoS: 1}, "p")
			*batch.Routed().Internals().Sequence = id
			id.Origin = batch.Routed().ID().Origin
			n.Forwarder.Peer("x").Send(batch, nil)
			a := batch.Routed().Wait()
			batch.Release()
			a.Then(func(code packets.ReasonCode) { codes = append(codes, code) })
		}
		batches := n.takeBatches()
		batches[0].done(&errs.Error{ReasonCode: packets.ImplementationSpecificError})
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		batches[1].fail()
		synctest.Wait()
		again := n.takeBatches()[0]
		successor := newTestNode(t, "x")
		successor.failovers.advance(9)
		successor.machine().Receive("x", again.buf, again.done)
		require.True(t, successor.FailedSequences().Has(id))
		require.Len(t, codes, 2)
		require.True(t, codes[1].IsError())
	})
}

// [MQTT-4.6.0-5]: a node has refused a message and fails. The next message of the publish sequence
// is still on its way to the successor when another node asks for the session. The session must not
// get it.
func TestSuccessorLearnsOfFailedSequencesBeforeItOffers(t *testing.T) {
	h := newOwnerWithStore(t)
	*h.s.Internals().Failovers = reroute.HistoryOf(&fsm.Placement{FailoverIndex: 9})
	h.failovers.advance(9)
	h.register(h.s)
	h.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "self", Epoch: 2}
	propagateRoutes(h.testNode)
	arrive := sync.OnceFunc(func() {
		batch := batchOf(engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p", Target: reroute.Target{FailoverIndex: 9},
			ID: engine.MsgID{Origin: 4, Number: 100}, Sequence: core.SequenceID{Origin: 4, Number: 1}, SequenceFailed: true,
		}.Build())
		forward.StampBatch(batch, forward.BatchID{Index: 9, Number: 1})
		h.machine().Receive("x", batch, func(error) {})
	})
	h.useCluster(callHandler{h.Replicator(), func(_ context.Context, _ string, req []byte) ([]byte, error) {
		if bytes.HasPrefix(req, membership.NewRequest(membership.CallFlush)) {
			arrive()
		}
		return append(record.New(), 0, 0), nil // all batches are answered
	}})
	_, err := h.offer(t.Context(), "m", 2, false, true)
	require.NoError(t, err)
	arrive()
	require.Zero(t, h.s.Queue().Len())
	h.last = 1
	require.False(t, h.takes(1))
	require.True(t, h.takes(2))
}

// [MQTT-4.6.0-5]: a message that is refused for sessions which cannot be read makes its publish
// sequence fail.
func TestUnreadSessionsFailASequence(t *testing.T) {
	h := newOwnerWithStore(t)
	works := storeFailures["it could not read sessions"](h.testNode)
	require.False(t, h.takes(1))
	works()
	require.False(t, h.takes(1))
	require.True(t, h.takes(2))
}

// An offered session takes messages that it cannot store. So it is not offered if the next owner
// cannot store them either.
func TestSessionIsNotOfferedWhileNeitherOwnerCanStore(t *testing.T) {
	h := newOwnerWithStore(t)
	h.register(h.s)
	h.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "self", Epoch: 2}
	h.storeIs(kv.RefusingWrites)
	got, err := h.offer(t.Context(), "m", 2, false, false)
	require.NoError(t, err)
	require.Equal(t, membership.NewAnswer(engine.AnswerStoreUnavailable), got)
	require.False(t, h.takes(1))
}

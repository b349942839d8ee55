package engine

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/series"
	"github.com/shoalmq/shoal/packets"
)

// failingHome is a node with the persistent session "m", and with a shared store that can fail.
type failingHome struct {
	*sending
	s    *session
	last uint64
}

func newFailingHome(t *testing.T) *failingHome {
	t.Helper()
	h := &failingHome{sending: newSending(t, "x")}
	shareStore(h.clusterNode)
	h.s = h.member("m", "t")
	h.s.expiry, h.s.durable = 60, true
	h.replicator = answering{h.replicator, func(context.Context, string, []byte) ([]byte, error) {
		return record.New(), nil // the other node has heard of all refusals
	}}
	return h
}

func (h *failingHome) storeIs(p healthState) { h.sharedWriter.health.phase.Store(uint32(p)) }

// takes reports whether the session takes the next message of a series.
func (h *failingHome) takes(number uint64) bool {
	h.last++
	r := &routed{
		packet: &packets.Publish{TopicName: "t", QoS: 1}, publisher: "p",
		id: msgID{Origin: 4, Number: h.last}, sequence: series.ID{Origin: 4, Number: number},
	}
	before := h.s.queue.Len()
	batch := appendForward(newBatchBuffer(), r, nil)
	stampBatch(batch, batchID{h.appliedIndex(), h.last})
	(*stateMachine)(h.clusterNode).Receive("x", batch, func(error) {})
	return h.s.queue.Len() > before
}

// [MQTT-4.6.0-5]: after a refusal, a session takes nothing of the same series, although the store
// works again.
func TestSessionTakesNothingOfABrokenSeries(t *testing.T) {
	h := newFailingHome(t)
	require.True(t, h.takes(1))
	h.storeIs(refusingWrites)
	require.False(t, h.takes(1))
	h.storeIs(healthy)
	require.False(t, h.takes(1))
	require.True(t, h.takes(2))
}

// [MQTT-4.3.3-10]: the next home collects all messages except those of the series that were broken
// at the offer. The last home takes the same ones, since only it recognises repetitions.
func TestOfferedSessionTakesWhatItsNextHomeCollects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFailingHome(t)
		h.storeIs(refusingWrites)
		require.False(t, h.takes(1))
		_, err := h.s.offer()
		require.NoError(t, err)
		require.False(t, h.takes(1))
		require.True(t, h.takes(2))
		time.Sleep(moveTimeout)
		require.False(t, h.takes(2), "the move has failed")
	})
}

// [MQTT-4.6.0-5]: a node has refused a message and is lost. The next message of the series tells
// the heir that the series is broken, and its publisher gets an error.
func TestHeirLearnsOfABrokenSeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, id := newSending(t, "x", "y"), series.ID{Origin: 4, Number: 1}
		defer n.cancel()
		var codes []packets.ReasonCode
		for range 2 {
			sc := n.b.newBatch()
			sc.routed.begin(&packets.Publish{TopicName: "t", QoS: 1}, "p", nil, sc)
			sc.routed.sequence, id.Origin = id, sc.routed.id.Origin
			n.forwarder.peer("x").send(sc, nil)
			a := sc.routed.wait
			sc.release()
			a.then(func(code packets.ReasonCode) { codes = append(codes, code) })
		}
		batches := n.take()
		batches[0].done(&Error{ReasonCode: packets.ImplementationSpecificError})
		(*stateMachine)(n.clusterNode).NodeDown(9, Node{Name: "x"}, "y")
		batches[1].fail()
		synctest.Wait()
		again, heir := n.take()[0], newSending(t, "x")
		heir.failovers.advance(9)
		(*stateMachine)(heir.clusterNode).Receive("x", again.buf, again.done)
		require.True(t, heir.failedSequences.Has(id))
		require.Len(t, codes, 2)
		require.True(t, codes[1].IsError())
	})
}

// [MQTT-4.6.0-5]: a node has refused a message and is lost. The next message of the series is still
// on its way to the heir when another node asks for the session. The session must not get it.
func TestHeirLearnsOfBrokenSeriesBeforeItOffers(t *testing.T) {
	h := newFailingHome(t)
	h.s.failoverIndex = 9
	h.failovers.advance(9)
	h.b.sessions.put(h.s)
	h.state.Facts().Owners["m"] = &fsm.Owner{Node: "x", Home: "self", Epoch: 2}
	settleRoutes(h.sending)
	arrive := sync.OnceFunc(func() {
		batch := appendForward(newBatchBuffer(), &routed{
			packet: &packets.Publish{TopicName: "t", QoS: 1}, publisher: "p", failoverIndex: 9,
			id: msgID{Origin: 4, Number: 100}, sequence: series.ID{Origin: 4, Number: 1}, sequenceFailed: true,
		}, nil)
		stampBatch(batch, batchID{9, 1})
		(*stateMachine)(h.clusterNode).Receive("x", batch, func(error) {})
	})
	h.replicator = answering{h.replicator, func(_ context.Context, _ string, req []byte) ([]byte, error) {
		if bytes.HasPrefix(req, newRequest(callFlush)) {
			arrive()
		}
		return append(record.New(), 0, 0), nil // all batches are answered
	}}
	_, err := h.offer(t.Context(), "m", 2, false, true)
	require.NoError(t, err)
	arrive()
	require.Zero(t, h.s.queue.Len())
	h.last = 1
	require.False(t, h.takes(1))
	require.True(t, h.takes(2))
}

// [MQTT-4.6.0-5]: a message that is refused for sessions which cannot be read breaks its series.
func TestUnreadSessionsBreakASeries(t *testing.T) {
	h := newFailingHome(t)
	works := storeFailures["it could not read sessions"](h.sending)
	require.False(t, h.takes(1))
	works()
	require.False(t, h.takes(1))
	require.True(t, h.takes(2))
}

// An offered session takes messages that it cannot store. So it is not offered if the next home
// cannot store them either.
func TestSessionIsNotOfferedWhileNeitherHomeCanStore(t *testing.T) {
	h := newFailingHome(t)
	h.b.sessions.put(h.s)
	h.state.Facts().Owners["m"] = &fsm.Owner{Node: "x", Home: "self", Epoch: 2}
	h.storeIs(refusingWrites)
	got, err := h.offer(t.Context(), "m", 2, false, false)
	require.NoError(t, err)
	require.Equal(t, newAnswer(answerStoreUnavailable), got)
	require.False(t, h.takes(1))
}

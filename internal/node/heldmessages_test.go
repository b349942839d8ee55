package node

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Messages for inherited sessions wait until these are restored. A message for the sessions of a
// later loss is not delivered together with those of an earlier one.
func TestHeldMessagesWaitForTheirStep(t *testing.T) {
	q := &newAgreed(t).n.failovers
	q.busy = true
	q.hold(heldMessage{failoverIndex: 5})
	q.hold(heldMessage{failoverIndex: 9})
	require.Equal(t, []heldMessage{{failoverIndex: 5}}, q.release(5))
	require.Equal(t, []heldMessage{{failoverIndex: 9}}, q.held)
}

// Guarantee 8: while inherited sessions are restored, messages for them wait. Those that the lost
// node had been sent are delivered first, then those that this node has routed since, and last
// those that arrive during the delivery.
func TestHeldMessagesStayInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		q := &n.failovers
		q.busy = true
		s := n.b.Internals().NewSession("s")
		sub, err := n.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: "t", QoS: 1}, nil)
		require.NoError(t, err)
		*sub.Internals().S, *s.Internals().FailoverIndex = s, 9
		_, err = s.Internals().Subscribe(sub)
		require.NoError(t, err)
		var hold func(payload string, returned bool)
		hold = func(payload string, returned bool) {
			a := ack.NewPending(func(packets.ReasonCode) {
				if payload == "1" {
					hold("5", false)
				}
			})
			msg := &core.Message{
				ID: engine.MsgID{Number: uint64(payload[0])}, TopicName: "t", QoS: 1,
				Payload: []byte(payload),
			}
			q.hold(heldMessage{msg: msg, failoverIndex: 9, wait: a, returned: returned})
		}
		hold("3", false)
		hold("1", true)
		hold("4", false)
		hold("2", true)
		require.Len(t, q.held, 4)
		q.finish()
		require.Empty(t, q.held)
		require.False(t, q.busy)
		var got []string
		s.Queue().Entries(func(e *core.Entry) { got = append(got, string(e.Msg.Payload)) })
		require.Equal(t, []string{"1", "2", "3", "4", "5"}, got)
		(*n.Member.Internals().Cancel)()
	})
}

// Guarantees 3 and 9: a node sent messages, was declared lost, and the messages arrive afterwards.
// They are refused, also if the node has joined again since.
func TestReceiveRefusesWhoWasGivenUp(t *testing.T) {
	n := newAgreed(t).n
	n.Member.Internals().Up.Store(true)
	n.State().Enter("self", fsm.Member{Since: 2})
	n.State().Enter("x", fsm.Member{Since: 3})
	n.finishChange(4)
	receive := func(step uint64) (answer error) {
		batch := forward.NewBatchBuffer()
		forward.StampBatch(batch, forward.BatchID{Index: step})
		(*stateMachine)(n).Receive("x", batch, func(err error) { answer = err })
		return answer
	}
	require.NoError(t, receive(4))
	n.State().Leave(2, "x")
	require.ErrorIs(t, receive(4), membership.ErrSentBeforeEviction)
	n.finishChange(7)
	n.State().Enter("x", fsm.Member{Since: 7})
	require.ErrorIs(t, receive(6), membership.ErrSentBeforeEviction, "of the run before")
	require.NoError(t, receive(7))
}

// Guarantee 5: the sender of a message has applied more of the log than this node. The part that is
// missing here may say that this node has inherited sessions. So the message is accepted only after
// this node has applied that part and restored the sessions.
func TestReceiveWaitsForTheStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newAgreed(t).n
		n.Member.Internals().Up.Store(true)
		n.State().Enter("self", fsm.Member{Since: 2})
		n.State().Enter("x", fsm.Member{Since: 3})
		n.finishChange(4)
		accepted := 0
		receive := func(step uint64) {
			batch := forward.NewBatchBuffer()
			forward.StampBatch(batch, forward.BatchID{Index: step})
			(*stateMachine)(n).Receive("x", batch, func(err error) {
				require.NoError(t, err)
				accepted++
			})
		}
		receive(4)
		require.Equal(t, 1, accepted)
		go receive(5)
		synctest.Wait()
		require.Equal(t, 1, accepted)
		n.failovers.add(&failover{index: 5, failed: "y"})
		n.finishChange(5)
		synctest.Wait()
		require.Equal(t, 1, accepted, "the sessions are not made yet")
		go n.failovers.run()
		synctest.Wait()
		require.Equal(t, 2, accepted)
		(*n.Member.Internals().Cancel)()
	})
}

// Guarantee 4: another node asks for a session that this node has inherited, but this node has not
// applied the log up to there yet. It answers after it has, instead of saying that there is no such
// session.
func TestOfferWaitsForTheStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newAgreed(t).n
		n.Member.Internals().Up.Store(true)
		n.finishChange(4)
		var answers [][]byte
		ask := func(step uint64) {
			req := codec.AppendUint(codec.AppendString(membership.NewRequest(membership.CallOffer), "client"), 1)
			b, err := (*stateMachine)(n).Serve(t.Context(), "x",
				codec.AppendUint(codec.AppendBool(req, false), step))
			require.NoError(t, err)
			answers = append(answers, b)
		}
		ask(4)
		go ask(5)
		synctest.Wait()
		require.Len(t, answers, 1)
		n.finishChange(5)
		synctest.Wait()
		require.Len(t, answers, 2)
		(*n.Member.Internals().Cancel)()
	})
}

package node

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 2 and 8: the lost node had handled batch 10 of Origin 4 before the subscription
// existed. The heir skips only the messages of that batch and of earlier ones. The ID of a message
// does not matter: a message with a low one may have arrived late, and been sent to the client.
func TestHeirSkipsOnlyWhatTheLostNodeHadHandled(t *testing.T) {
	for name, test := range map[string]struct {
		id         engine.MsgID
		firstBatch uint64
		comes      bool
	}{
		"earlier batch":            {engine.MsgID{Origin: 4, Number: 1}, 2, false},
		"last handled batch":       {engine.MsgID{Origin: 4, Number: 6}, 10, false},
		"low ID in a later batch":  {engine.MsgID{Origin: 4, Number: 5}, 11, true},
		"never sent":               {engine.MsgID{Origin: 4, Number: 5}, 0, true},
		"another run of that node": {engine.MsgID{Origin: 7, Number: 1}, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t, "x")
			n.finishChange(5)
			sub := engine.SubscriptionFixture{Filter: "t", QoS: 1, Watermarks: &engine.Watermarks{
				{Origin: 3, Number: 99}, {Origin: 4, Number: 10},
			}}.Build()
			kept := &fsm.Session{
				Expiry: 60, Subscriptions: map[string][]byte{"t": engine.AppendSubscription(nil, sub)},
			}
			s := n.RestoreSession(&engine.FailoverSession{ClientID: "c", Placement: fsm.Placement{FailoverIndex: 5}, Stored: kept})
			s.FinishRestore()
			receiveAsHeir(t, n, test.id, test.firstBatch)
			require.Equal(t, test.comes, len(numbers(s)) == 1)
		})
	}
}

// Guarantee 2: a message is on its way to a lost node, while the heir handles later batches of the
// same sender. The client subscribes to a new filter at the heir, and unsubscribes from its old
// one. One of its filters has matched the message all the time, so the client gets the message.
func TestMessageForALostNodeSurvivesAChangeOfTheFilter(t *testing.T) {
	upTo := func(origin, number uint64) *engine.Watermarks {
		return &engine.Watermarks{{Origin: origin, Number: number}}
	}
	before, after := upTo(4, 1), upTo(4, 9)
	for name, test := range map[string]struct {
		old       *engine.Subscription
		unrelated int
		comes     bool
	}{
		"old filter matches":    {engine.SubscriptionFixture{Filter: "#", Watermarks: before}.Build(), 0, true},
		"without serials":       {engine.SubscriptionFixture{Filter: "#"}.Build(), 0, true},
		"with those of another": {engine.SubscriptionFixture{Filter: "#", Watermarks: upTo(3, 9)}.Build(), 0, true},
		"among a few":           {engine.SubscriptionFixture{Filter: "#", Watermarks: before}.Build(), 5, true},
		"among very many":       {engine.SubscriptionFixture{Filter: "#", Watermarks: before}.Build(), 500, true},
		"made after it":         {engine.SubscriptionFixture{Filter: "#", Watermarks: after}.Build(), 0, false},
		"does not match":        {engine.SubscriptionFixture{Filter: "other", Watermarks: before}.Build(), 0, false},
		"too many to check":     {engine.SubscriptionFixture{Filter: "other", Watermarks: before}.Build(), 500, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t, "x")
			n.finishChange(5)
			*test.old.Internals().QoS = 1
			subs := map[string][]byte{test.old.Filter(): engine.AppendSubscription(nil, test.old)}
			for i := range test.unrelated {
				filter := fmt.Sprint("unrelated/", i)
				subs[filter] = engine.AppendSubscription(nil, engine.SubscriptionFixture{Filter: filter}.Build())
			}
			s := n.RestoreSession(&engine.FailoverSession{
				ClientID: "c", Placement: fsm.Placement{FailoverIndex: 5},
				Stored: &fsm.Session{Expiry: 60, Subscriptions: subs},
			})
			s.FinishRestore()
			n.connect(s)
			*(*s.Internals().Conn).Internals().S = s
			n.HandledBatches().Add("x", engine.Serial{Origin: 4, Number: 10})
			_, err := s.Internals().Subscribe(engine.SubscriptionFixture{S: s, Filter: "t", Match: "t", QoS: 1}.Build())
			require.NoError(t, err)
			require.NotNil(t, s.Internals().Unsubscribe(test.old.Filter()))
			receiveAsHeir(t, n, engine.MsgID{Origin: 4, Number: 1}, 2)
			require.Equal(t, test.comes, len(numbers(s)) == 1)
		})
	}
}

// receiveAsHeir gives the node a message for the topic "t" that was first sent to a lost node.
func receiveAsHeir(t *testing.T, n *sending, id engine.MsgID, firstBatch uint64) {
	t.Helper()
	batch := engine.AppendForward(forward.NewBatchBuffer(), engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: 1}, ID: id, Publisher: "p",
		FailoverIndex: 5, SentAt: 5, FirstBatch: firstBatch,
	}.Build(), nil)
	forward.StampBatch(batch, forward.BatchID{Index: 5})
	(*stateMachine)(n.clusterNode).Receive("x", batch, func(err error) { require.NoError(t, err) })
}

func TestDamagedBatchHasNoSerial(t *testing.T) {
	batch := forward.NewBatchBuffer()
	forward.SetSerial(batch, engine.Serial{Origin: 4, Number: 10})
	require.Equal(t, engine.Serial{Origin: 4, Number: 10}, forward.SerialOf(batch))
	for size := range len(batch) {
		require.Zero(t, forward.SerialOf(batch[:size]))
	}
}

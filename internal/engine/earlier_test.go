package engine

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 2 and 8: the lost node had handled batch 10 of Origin 4 before the subscription
// existed. The heir skips only the messages of that batch and of earlier ones. The ID of a message
// does not matter: a message with a low one may have arrived late, and been sent to the client.
func TestHeirSkipsOnlyWhatTheLostNodeHadHandled(t *testing.T) {
	for name, test := range map[string]struct {
		id         msgID
		firstBatch uint64
		comes      bool
	}{
		"earlier batch":            {msgID{Origin: 4, Number: 1}, 2, false},
		"last handled batch":       {msgID{Origin: 4, Number: 6}, 10, false},
		"low ID in a later batch":  {msgID{Origin: 4, Number: 5}, 11, true},
		"never sent":               {msgID{Origin: 4, Number: 5}, 0, true},
		"another run of that node": {msgID{Origin: 7, Number: 1}, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t, "x")
			n.finishChange(5)
			sub := &subscription{filter: "t", qos: 1, watermarks: &watermarks{
				{Origin: 3, Number: 99}, {Origin: 4, Number: 10},
			}}
			kept := &fsm.Session{
				Expiry: 60, Subscriptions: map[string][]byte{"t": appendSubscription(nil, sub)},
			}
			s := n.restoreSession(&failoverSession{ClientID: "c", Owner: fsm.Owner{Since: 5}, Kept: kept})
			s.finishRestore()
			receiveAsHeir(t, n, test.id, test.firstBatch)
			require.Equal(t, test.comes, len(numbers(s)) == 1)
		})
	}
}

// Guarantee 2: a message is on its way to a lost node, while the heir handles later batches of the
// same sender. The client subscribes to a new filter at the heir, and unsubscribes from its old
// one. One of its filters has matched the message all the time, so the client gets the message.
func TestMessageForALostNodeSurvivesAChangeOfTheFilter(t *testing.T) {
	upTo := func(origin, number uint64) *watermarks {
		return &watermarks{{Origin: origin, Number: number}}
	}
	before, after := upTo(4, 1), upTo(4, 9)
	for name, test := range map[string]struct {
		old       *subscription
		unrelated int
		comes     bool
	}{
		"old filter matches":    {&subscription{filter: "#", watermarks: before}, 0, true},
		"without serials":       {&subscription{filter: "#"}, 0, true},
		"with those of another": {&subscription{filter: "#", watermarks: upTo(3, 9)}, 0, true},
		"among a few":           {&subscription{filter: "#", watermarks: before}, 5, true},
		"among very many":       {&subscription{filter: "#", watermarks: before}, 500, true},
		"made after it":         {&subscription{filter: "#", watermarks: after}, 0, false},
		"does not match":        {&subscription{filter: "other", watermarks: before}, 0, false},
		"too many to check":     {&subscription{filter: "other", watermarks: before}, 500, true},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t, "x")
			n.finishChange(5)
			test.old.qos = 1
			subs := map[string][]byte{test.old.filter: appendSubscription(nil, test.old)}
			for i := range test.unrelated {
				filter := fmt.Sprint("unrelated/", i)
				subs[filter] = appendSubscription(nil, &subscription{filter: filter})
			}
			s := n.restoreSession(&failoverSession{
				ClientID: "c", Owner: fsm.Owner{Since: 5},
				Kept: &fsm.Session{Expiry: 60, Subscriptions: subs},
			})
			s.finishRestore()
			n.connect(s)
			s.conn.s = s
			n.handledBatches.add("x", serial{Origin: 4, Number: 10})
			_, err := s.subscribe(&subscription{s: s, filter: "t", match: "t", qos: 1})
			require.NoError(t, err)
			require.NotNil(t, s.unsubscribe(test.old.filter))
			receiveAsHeir(t, n, msgID{Origin: 4, Number: 1}, 2)
			require.Equal(t, test.comes, len(numbers(s)) == 1)
		})
	}
}

// receiveAsHeir gives the node a message for the topic "t" that was first sent to a lost node.
func receiveAsHeir(t *testing.T, n *sending, id msgID, firstBatch uint64) {
	t.Helper()
	batch := appendForward(newBatchBuffer(), &routed{
		packet: &packets.Publish{TopicName: "t", QoS: 1}, id: id, publisher: "p",
		failoverIndex: 5, sentAt: 5, firstBatch: firstBatch,
	}, nil)
	stampBatch(batch, batchID{index: 5})
	(*stateMachine)(n.clusterNode).Receive("x", batch, func(err error) { require.NoError(t, err) })
}

func TestDamagedBatchHasNoSerial(t *testing.T) {
	batch := newBatchBuffer()
	setSerial(batch, serial{Origin: 4, Number: 10})
	require.Equal(t, serial{Origin: 4, Number: 10}, serialOf(batch))
	for size := range len(batch) {
		require.Zero(t, serialOf(batch[:size]))
	}
}

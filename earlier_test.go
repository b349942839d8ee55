package shoal

import (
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
			n.step(5)
			sub := &subscription{filter: "t", qos: 1, earlier: &earlierBatches{
				{Origin: 3, Number: 99}, {Origin: 4, Number: 10},
			}}
			kept := &fsm.Session{
				Expiry: 60, Subscriptions: map[string][]byte{"t": appendSubscription(nil, sub)},
			}
			s := n.makeInherited(&inherited{ClientID: "c", Owner: fsm.Owner{Since: 5}, Kept: kept})
			s.adoptionEnds()
			batch := appendForward(newBatch(), &routing{
				p: &packets.Publish{TopicName: "t", QoS: 1}, id: test.id, publisher: "p",
				inherited: 5, sent: 5, firstBatch: test.firstBatch,
			}, nil)
			stampBatch(batch, batchID{step: 5})
			(*stateMachine)(n.clusterNode).Receive("x", batch, func(err error) {
				require.NoError(t, err)
			})
			require.Equal(t, test.comes, len(numbers(s)) == 1)
		})
	}
}

func TestDamagedBatchHasNoSerial(t *testing.T) {
	batch := newBatch()
	setSerial(batch, serial{Origin: 4, Number: 10})
	require.Equal(t, serial{Origin: 4, Number: 10}, serialOf(batch))
	for size := range len(batch) {
		require.Zero(t, serialOf(batch[:size]))
	}
}

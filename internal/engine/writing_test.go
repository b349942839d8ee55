package engine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMessagesOfManyPublishersLeaveTogether checks when a connection leaves writing to a separate
// goroutine, which combines the messages of several publishers.
func TestMessagesOfManyPublishersLeaveTogether(t *testing.T) {
	var c Conn
	for _, w := range []struct {
		publisher uint64
		after     int64 // the last one
		gathers   bool
	}{
		{1, 1e9, false},
		{1, 1, false}, // one publisher waits for nobody
		{2, 1, true},
		{1, coalesceWindow - 1, true},
		{2, coalesceWindow, false},
	} {
		require.Equal(t, w.gathers,
			c.isWrittenByMany(recentWrite{w.publisher, c.writes.at + w.after}), w)
	}
}

// TestBatchesOfAnotherNodeAreOfPublishersOfTheirOwn checks which messages count as those of one
// publisher for this decision.
func TestBatchesOfAnotherNodeAreOfPublishersOfTheirOwn(t *testing.T) {
	client := Batch{conn: &Conn{s: &Session{number: 7}}}
	require.EqualValues(t, 7, client.publisher())
	require.Zero(t, new(Batch).publisher(), "the program's own messages")
	batch := Batch{routed: Routed{senderIndex: 3, id: MsgID{Number: 11}}}
	require.EqualValues(t, 11, batch.publisher())
}

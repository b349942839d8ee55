package peer

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/progress"
)

// Refusals are kept until much more has arrived. An acknowledgement looks only at those of which
// its stream has not told the sender yet, so that it does not take longer and longer while many
// batches are refused.
func TestAcknowledgementsLookAtNewRefusalsOnly(t *testing.T) {
	e := &epoch{wake: make(chan struct{}, 1), batches: progress.After(0)}
	stream, _ := e.beginStream(0)
	for seq := uint64(1); seq <= 100; seq++ {
		e.begin(stream, seq, 1)
		if seq != 50 {
			e.finish(seq, errors.New("no room"))
		}
	}
	require.Len(t, e.ack(stream, true).Refused, 99)
	require.Empty(t, e.refused.unsent)
	e.finish(50, errors.New("no room"))
	require.Len(t, e.ack(stream, true).Refused, 1)
	next, _ := e.beginStream(0)
	require.Nil(t, e.ack(stream, true), "the old stream must not take what the new one has to say")
	require.Len(t, e.ack(next, true).Refused, 100)
	require.False(t, e.begin(stream, 101, 1), "the sender repeats this batch on the new stream")
}

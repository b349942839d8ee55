package session

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/growth"
)

// withInFlight returns a cursor at position 1, whose entries have their positions as numbers.
func withInFlight(n uint64) *Cursor {
	c := &Cursor{Position: 1}
	for seq := uint64(1); seq <= n; seq++ {
		c.Add(CursorSent{Seq: seq, Next: seq + 1})
	}
	return c
}

func TestPositionStopsAtTheFirstUnansweredMessage(t *testing.T) {
	c := withInFlight(7)
	for _, step := range []struct{ seq, position uint64 }{
		{3, 1}, {6, 1}, {2, 1}, {1, 4}, {7, 4}, {4, 5}, {5, 8},
	} {
		c.Acknowledge(step.seq)
		require.Equal(t, step.position, c.Position, step.seq)
		require.Equal(t, uint64(8), c.Next(), step.seq)
	}
}

func TestAcknowledgementsBehindAnUnansweredMessageTakeLinearTime(t *testing.T) {
	growth.Linear(t, 300, func(n int) func() {
		last := uint64(n)
		c := withInFlight(last)
		return func() {
			for seq := uint64(2); seq <= last; seq++ {
				c.Acknowledge(seq)
			}
			c.Acknowledge(1)
			require.Equal(t, last+1, c.Position)
		}
	})
}

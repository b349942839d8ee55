package raftlog

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestRunsAfterAClockWentBackDiffer checks that two runs of a node that have replayed the log up to
// the same entry choose different incarnations. Otherwise the second run would take the entry with
// which the first one joined for its own, and would never join.
func TestRunsAfterAClockWentBackDiffer(t *testing.T) {
	last := NewIncarnation(time.Unix(1000, 0))
	now := time.Unix(500, 0)
	first, second := nextIncarnation(last, now), nextIncarnation(last, now)
	require.Greater(t, first, last)
	require.Greater(t, second, last)
	require.NotEqual(t, first, second)
	later := time.Unix(2000, 0)
	require.Equal(t, NewIncarnation(later), nextIncarnation(last, later))
}

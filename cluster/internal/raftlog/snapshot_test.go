package raftlog

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLargeSnapshotsWaitForALargeLog(t *testing.T) {
	const mb = 1 << 20
	cfg := Config{SnapshotEntries: 1000, SnapshotBytes: 64 * mb}
	for _, c := range []struct {
		entries, bytes, size uint64
		due                  bool
	}{
		{999, mb, mb, false},
		{1000, mb, mb, true},
		{1000, mb, 20 * mb, false},
		{1000, 20 * mb, 20 * mb, true},
		{1, 15 * mb, mb, false},
		{1, 16 * mb, mb, true},
		{1, 39 * mb, 20 * mb, false},
		{1, 40 * mb, 20 * mb, true},
		{1, 64 * mb, 100 * mb, true},
		{64 * mb / entryMemory, 0, 100 * mb, true},
		{1000, 249 * mb, 500 * mb, false},
		{1, 250 * mb, 500 * mb, true},
	} {
		require.Equal(t, c.due, cfg.isSnapshotDue(c.entries, c.bytes, c.size), "%+v", c)
	}
}

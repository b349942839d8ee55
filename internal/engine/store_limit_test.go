package engine

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShortDiskLimitsTheBacklog(t *testing.T) {
	const gigabyte = 1 << 30
	b := New(Config{Logger: slog.New(slog.DiscardHandler)})
	for _, step := range []struct {
		backlog int64
		free    uint64
		full    bool
		why     string
	}{
		{0, 0, false, "without a backlog there is nothing to limit"},
		{1000, gigabyte, false, "there is room"},
		{2000, diskReserve - 1, true, "the disk runs short"},
		{1900, diskReserve - 1, true, "too little is drained"},
		{1000, diskReserve - 1, false, "the file has room again, although it has not shrunk"},
		{1800, diskReserve + 1, true, "the limit stays until there is clearly more room"},
		{1800, gigabyte, false, "the disk has room again"},
	} {
		b.backlog.paged.Store(step.backlog)
		b.ObserveDisk(step.free, 100*gigabyte)
		require.Equal(t, step.full, b.isBacklogFull(), step.why)
	}
}

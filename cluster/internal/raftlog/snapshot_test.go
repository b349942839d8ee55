package raftlog

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// stoppingSink is the file of a snapshot on a node that stops after the first write.
type stoppingSink struct {
	raft.DiscardSnapshotSink
	f         *fsm
	writes    int
	cancelled bool
}

func (s *stoppingSink) Write(b []byte) (int, error) {
	s.writes++
	s.f.abandoned.Store(true)
	return len(b), nil
}

func (s *stoppingSink) Cancel() error {
	s.cancelled = true
	return nil
}

func TestStopEndsASnapshot(t *testing.T) {
	f, r := newTestFSM()
	r.applied = []string{string(make([]byte, 1<<20))}
	s, err := f.Snapshot()
	require.NoError(t, err)
	sink := &stoppingSink{f: f}
	require.ErrorIs(t, s.Persist(sink), errClosed)
	require.Equal(t, 1, sink.writes)
	require.True(t, sink.cancelled)
}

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

func TestLogThatIsSlowToReplayIsReplacedEarly(t *testing.T) {
	require.False(t, isSlowToReplay(time.Second, 0))
	require.True(t, isSlowToReplay(10*time.Second, 300<<20))
	require.False(t, isSlowToReplay(10*time.Second, 3<<30))
}

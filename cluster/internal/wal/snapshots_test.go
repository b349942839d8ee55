package wal

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/faults"
)

// unreadable is a state machine that cannot restore the snapshot with a certain state, for example
// because that belongs to a later version of the program.
type unreadable struct {
	raft.MockFSM
	state string
}

func (u *unreadable) Restore(r io.ReadCloser) error {
	state, err := io.ReadAll(r)
	if err == nil && string(state) == u.state {
		err = errors.New("unreadable")
	}
	return errors.Join(err, r.Close())
}

// A node that cannot restore its newest snapshot does not start with an older one, because the
// entries between the two are deleted. raft would panic, or take the older state for the latest.
func TestNodeDoesNotBeginWithAnOlderSnapshot(t *testing.T) {
	s, err := openTestStores(t, testData(t, true, voters("c01", "c02", "c03")), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	c := raft.DefaultConfig()
	c.LocalID = "c01"
	c.Logger = hclog.NewNullLogger()
	_, trans := raft.NewInmemTransport("")
	_, err = raft.NewRaft(c, &unreadable{state: "state at 20"}, s.Logs, s.Stable, s.Snapshots, trans)
	require.ErrorContains(t, err, "failed to load any existing snapshots")
}

// leaky is a snapshot store that leaves incomplete snapshots behind, like that of raft when the
// disk is full.
type leaky struct {
	raft.SnapshotStore
	dir string
}

type leakySink struct{ raft.SnapshotSink }

func (l *leaky) Create(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64,
	raft.Transport,
) (raft.SnapshotSink, error) {
	return &leakySink{}, os.MkdirAll(filepath.Join(l.dir, "1-2-3"+tempSuffix), 0o755)
}

func (*leakySink) ID() string { return "1-2-3" }

func (*leakySink) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func (*leakySink) Cancel() error { return syscall.ENOSPC }

func (*leakySink) Close() error { return syscall.ENOSPC }

// Incomplete snapshots are deleted, whether the disk was full or the node was killed. Otherwise
// they would keep the disk full.
func TestIncompleteSnapshotsAreDeleted(t *testing.T) {
	for name, end := range map[string]func(raft.SnapshotSink) error{"cancelled": raft.SnapshotSink.Cancel, "not closed": raft.SnapshotSink.Close} {
		t.Run(name, func(t *testing.T) {
			base := t.TempDir()
			left := filepath.Join(base, snapshotsDir, "1-1-1"+tempSuffix)
			require.NoError(t, os.MkdirAll(left, 0o755))
			require.NoError(t, os.WriteFile(filepath.Join(left, "state.bin"), []byte("half"),
				0o600))
			f, err := openSnapshots(base, faults.SoundDisk{}, hclog.NewNullLogger())
			require.NoError(t, err)
			require.NoDirExists(t, left)
			f.SnapshotStore = &leaky{f.SnapshotStore, f.dir}
			sink, err := f.Create(1, 2, 1, raft.Configuration{}, 0, nil)
			require.NoError(t, err)
			require.NoError(t, f.sweep())
			require.DirExists(t, filepath.Join(f.dir, "1-2-3"+tempSuffix),
				"it is being written")
			_, err = sink.Write([]byte("state"))
			require.ErrorIs(t, err, syscall.ENOSPC)
			require.ErrorIs(t, end(sink), syscall.ENOSPC)
			require.NoDirExists(t, filepath.Join(f.dir, "1-2-3"+tempSuffix))
		})
	}
}

// A snapshot in memory is sent to other nodes only when it is complete. Until then, and if it is
// never completed, they get the previous one.
func TestOnlyCompleteSnapshotsInMemoryAreListed(t *testing.T) {
	s, err := openTestStores(t, "", nil)
	require.NoError(t, err)
	_, network := raft.NewInmemTransport("")
	begin := func(index uint64) raft.SnapshotSink {
		sink, err := s.Snapshots.Create(1, index, 1, raft.Configuration{}, 1, network)
		require.NoError(t, err)
		_, err = io.WriteString(sink, "all")
		require.NoError(t, err)
		return sink
	}
	newest := func() (index uint64) {
		all, err := s.Snapshots.List()
		require.NoError(t, err)
		for _, m := range all {
			_, r, err := s.Snapshots.Open(m.ID)
			require.NoError(t, err)
			b, err := io.ReadAll(r)
			require.NoError(t, err)
			require.Equal(t, "all", string(b))
			index = m.Index
		}
		return index
	}
	first := begin(10)
	require.Zero(t, newest())
	require.NoError(t, first.Close())
	require.Equal(t, uint64(10), newest())
	second := begin(20)
	require.Equal(t, uint64(10), newest())
	require.NoError(t, second.Cancel())
	require.Equal(t, uint64(10), newest())
	require.NoError(t, begin(30).Close())
	require.Equal(t, uint64(30), newest())
}

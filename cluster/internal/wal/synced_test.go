package wal

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// cutLog returns a copy of a log's directory, in which change has changed the last segment.
func cutLog(t *testing.T, l *diskLog, change func(b []byte) []byte) string {
	t.Helper()
	dir := quickDir(t)
	require.NoError(t, os.CopyFS(dir, os.DirFS(l.dir)))
	path := filepath.Join(dir, filepath.Base(l.tail().path))
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, change(b), 0o600))
	return dir
}

// requireHole zeroes an entry in a copy of the log. The copy must be damaged if the entry was
// synced. Otherwise it must end before the entry.
func requireHole(t *testing.T, l *diskLog, index uint64, synced bool) {
	t.Helper()
	dir := cutLog(t, l, func(b []byte) []byte {
		from, to := l.tail().bounds(index)
		if index == l.tail().first {
			from = 0
		}
		clear(b[from:to])
		return b
	})
	after, end, err := openDiskLog(dir, testFileOps(), nil, needsSync)
	if synced {
		require.NotNil(t, asDamage(err), "entry %d", index)
		return
	}
	require.NoError(t, err, "entry %d", index)
	require.ErrorIs(t, end, errTorn)
	require.Equal(t, index-1, after.last())
	require.NoError(t, after.StoreLogs(entriesAt(index, 1)))
	require.NoError(t, after.Close())
}

func TestHoleIsDamageOnlyIfItWasSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := openTestLog(t, quickDir(t))
		l.segmentSize = segmentBytes
		requireSyncedUpTo := func(synced uint64) {
			t.Helper()
			for i := l.tail().first; i < l.last(); i++ {
				requireHole(t, l, i, i <= synced)
			}
		}
		require.NoError(t, l.StoreLogs(entriesAt(1, 3)))
		requireSyncedUpTo(0)
		require.NoError(t, l.StoreLog(entryAt(4, 1, payload(true))))
		require.NoError(t, l.StoreLogs(entriesAt(5, 3)))
		requireSyncedUpTo(4)
		time.Sleep(2 * syncDelay)
		requireSyncedUpTo(7)

		require.NoError(t, l.DeleteRange(3, 7)) // a new leader replaces entries that were synced
		require.NoError(t, l.StoreLogs(entriesAt(3, 4)))
		requireSyncedUpTo(2)

		l.segmentSize = 1 // the next entries begin a segment
		require.NoError(t, l.StoreLogs(entriesAt(7, 3)))
		require.Len(t, l.segments, 2)
		requireSyncedUpTo(6)
		require.NoError(t, l.Close())
	})
}

// raft acknowledges entries that it finds in the log without storing them again.
func TestEntriesOfAKilledProcessAreSyncedAtTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := openTestLog(t, quickDir(t))
		require.NoError(t, l.StoreLogs(entriesAt(1, 3)))
		var synced []string
		fs := testFileOps()
		fs.flush = func(f *os.File) error {
			synced = append(synced, filepath.Base(f.Name()))
			return nil
		}
		after, _, err := openDiskLog(cutLog(t, l, bytes.Clone), fs, nil, needsSync)
		require.NoError(t, err)
		require.Equal(t, []string{filepath.Base(l.tail().path)}, synced)
		require.NoError(t, after.Close())
		require.NoError(t, l.Close())
	})
}

// The node may have acknowledged synced entries, so it notices if they are missing.
func TestLogThatEndsBeforeItsMarkMayLackEntries(t *testing.T) {
	dir := testData(t, true, voters("c01", "c02", "c03"))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.NoError(t, s.Logs.StoreLog(entryAt(41, testTerm, payload(true))))
	killed := quickDir(t)
	require.NoError(t, os.CopyFS(killed, os.DirFS(dir)))
	require.NoError(t, s.Logs.StoreLogs([]*raft.Log{entryAt(42, testTerm, payload(true))}))
	mark, err := os.ReadFile(filepath.Join(dir, logDir, syncedFile))
	require.NoError(t, err)
	require.NoError(t, s.Close())
	require.NoError(t, os.WriteFile(filepath.Join(killed, logDir, syncedFile), mark, 0o600))
	s, err = openTestStores(t, killed, nil)
	require.NoError(t, err)
	require.True(t, s.MayLackEntries)
	require.False(t, s.Rebuilding)
	require.NoError(t, s.Close())
}

// A power cut may leave the size of a new file, without its contents.
func TestChecksumOfZerosIsNoDamage(t *testing.T) {
	dir := testData(t, true, voters("c01", "c02", "c03"))
	sums, err := filepath.Glob(filepath.Join(dir, snapshotsDir, fmt.Sprint(testTerm, "-20-*"), sumFile))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(sums[0], make([]byte, 8), 0o600))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	requireData(t, s, 40, "")
	require.NoError(t, s.Close())
}

package wal

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// This test changes the data of a node that was stopped: it flips bits, removes bytes and deletes
// files. The node must notice each change when it starts. It then discards its data and copies it
// from other nodes, but keeps its votes if they are not damaged.
func TestDamageIsNoticed(t *testing.T) {
	dir := testData(t, true, voters("c01", "c02", "c03"))
	segments, err := segmentFiles(filepath.Join(dir, logDir))
	require.NoError(t, err)
	require.Greater(t, len(segments), 2)
	second, _ := segmentIndex(segments[1])
	require.LessOrEqual(t, second, uint64(21))
	oldest := filepath.Join(logDir, segments[0])
	rng := rand.New(rand.NewPCG(1, 2))
	for _, file := range dataFiles(t, dir) {
		t.Run(file, func(t *testing.T) {
			whole, err := os.ReadFile(filepath.Join(dir, file))
			require.NoError(t, err)
			changes := append(changesOf(rng, len(whole)), fileChange{"it is missing", nil})
			base := quickDir(t)
			for i, change := range changes {
				if !longtest.Enabled(t) && i%7 != 0 {
					continue
				}
				damaged := filepath.Join(base, fmt.Sprint(i))
				require.NoError(t, os.CopyFS(damaged, os.DirFS(dir)))
				if change.do == nil {
					require.NoError(t, os.Remove(filepath.Join(damaged, file)))
				} else if b := change.do(bytes.Clone(whole)); bytes.Equal(b, whole) {
					continue // zeros where there were zeros
				} else {
					require.NoError(t, os.WriteFile(filepath.Join(damaged, file), b, 0o600))
				}
				var said bytes.Buffer
				s, err := openTestStores(t, damaged, &said)
				require.NoError(t, err, change.what)
				switch {
				case filepath.Base(file) == sumFile &&
					(change.do == nil || len(change.do(bytes.Clone(whole))) == 0):
					// as if the node had been killed before it was written
					requireData(t, s, 40, change.what)
				case filepath.Base(file) == syncedFile: // a power cut may lose it
					requireData(t, s, 40, change.what)
				case change.do == nil && file == oldest: // the snapshot has all of it
					requireData(t, s, 40, change.what)
				case strings.HasPrefix(file, filepath.Join(snapshotsDir, "7-10-")):
					require.Contains(t, said.String(), "a snapshot is damaged", change.what)
					requireData(t, s, 40, change.what)
				case strings.HasPrefix(file, snapshotsDir) && !s.Rebuilding:
					require.Fail(t, "the newest snapshot is damaged, and not missed", change.what)
				default:
					requireRebuilding(t, damaged, s, said.String(), file, change.what)
				}
				require.NoError(t, s.Close())
				require.NoError(t, os.RemoveAll(damaged))
			}
		})
	}
}

// After a kill, the end of the log is not known for certain. The node removes an incomplete last
// entry, or one that is complete but damaged. In both cases it votes only after it has caught up
// with the leader. Damage before the last entry is noticed as usual.
func TestDamageAfterKill(t *testing.T) {
	dir := testData(t, false, voters("c01", "c02", "c03"))
	files, err := segmentFiles(filepath.Join(dir, logDir))
	require.NoError(t, err)
	file := filepath.Join(logDir, files[len(files)-1])
	whole, err := os.ReadFile(filepath.Join(dir, file))
	require.NoError(t, err)
	var ends []int
	for at := int(segmentHeader); at < len(whole); {
		n, err := checkRecord(whole[at:])
		require.NoError(t, err)
		at += n
		ends = append(ends, at)
	}
	lastBegins := ends[len(ends)-2]
	rng := rand.New(rand.NewPCG(3, 4))
	base := quickDir(t)
	try := func(what string, b []byte, check func(s *Stores, said, dir string)) {
		t.Helper()
		damaged := filepath.Join(base, "one")
		require.NoError(t, os.CopyFS(damaged, os.DirFS(dir)))
		require.NoError(t, os.WriteFile(filepath.Join(damaged, file), b, 0o600))
		var said bytes.Buffer
		s, err := openTestStores(t, damaged, &said)
		require.NoError(t, err, what)
		check(s, said.String(), damaged)
		require.True(t, !s.MayLackEntries || s.Rebuilding || isCatchingUp(damaged),
			"%s: the next start would not know", what)
		require.NoError(t, s.Close())
		require.NoError(t, os.RemoveAll(damaged))
	}
	for at := int(segmentHeader); at < len(whole); at++ {
		what := fmt.Sprint("cut at ", at)
		last := uint64(40 - len(ends))
		atEnd := at == int(segmentHeader)
		for _, end := range ends {
			if end <= at {
				last++
			}
			atEnd = atEnd || end == at
		}
		try(what, whole[:at:at], func(s *Stores, said, _ string) {
			require.False(t, s.Rebuilding, what)
			require.Equal(t, !atEnd, strings.Contains(said, "was incomplete and is removed"), what)
			require.True(t, s.MayLackEntries, what)
			if last > 20 {
				requireData(t, s, last, what)
			}
		})
		b := bytes.Clone(whole)
		b[at] ^= 1 << rng.IntN(8)
		what = fmt.Sprint("flipped at ", at)
		try(what, b, func(s *Stores, said, dir string) {
			switch {
			case at < lastBegins:
				requireRebuilding(t, dir, s, said, file, what)
			case at < lastBegins+4: // its length
				require.True(t, s.MayLackEntries, what)
				requireData(t, s, 39, what)
			default:
				require.True(t, s.MayLackEntries, what)
				require.Contains(t, said, "level=ERROR", what)
				requireData(t, s, 39, what)
			}
		})
	}
}

// The node also notices if its votes, its log or its snapshots are missing.
func TestMissingData(t *testing.T) {
	for _, tt := range []struct {
		what string
		do   func(t *testing.T, dir string)
		said string
	}{
		{"votes", func(t *testing.T, dir string) {
			require.NoError(t, os.Remove(filepath.Join(dir, votesFile)))
		}, "for whom this node has voted"},
		{"votes are empty", func(t *testing.T, dir string) {
			require.NoError(t, os.Truncate(filepath.Join(dir, votesFile), 0))
		}, votesFile},
		{"log", func(t *testing.T, dir string) {
			require.NoError(t, os.RemoveAll(filepath.Join(dir, logDir)))
		}, "up to 40"},
		{"snapshots", func(t *testing.T, dir string) {
			require.NoError(t, os.RemoveAll(filepath.Join(dir, snapshotsDir)))
		}, "neither the log nor a snapshot"},
	} {
		t.Run(tt.what, func(t *testing.T) {
			dir := testData(t, true, voters("c01", "c02", "c03"))
			tt.do(t, dir)
			for range 2 { // over a restart, too
				var said bytes.Buffer
				s, err := openTestStores(t, dir, &said)
				require.NoError(t, err)
				require.True(t, s.Rebuilding)
				if tt.said != "" {
					require.Contains(t, said.String(), tt.said)
				}
				tt.said = ""
				require.NoError(t, s.Close())
			}
			text, err := os.ReadFile(filepath.Join(dir, RebuildFile))
			require.NoError(t, err)
			require.Contains(t, string(text), dir)
			require.NoError(t, MarkRebuilt(dir))
			s, err := openTestStores(t, dir, nil)
			require.NoError(t, err)
			require.False(t, s.Rebuilding)
			require.NoError(t, s.Close())
		})
	}
}

// The only voter of a cluster cannot copy its data from others. If the data is damaged, the node
// does not start, and the error says what to do.
func TestDamageOfTheOnlyVoter(t *testing.T) {
	dir := testData(t, true, voters("c01"))
	require.NoError(t, os.Truncate(filepath.Join(dir, votesFile), 3))
	for range 2 {
		_, err := openTestStores(t, dir, nil)
		require.ErrorIs(t, err, ErrDamaged)
		require.ErrorContains(t, err, votesFile)
		require.ErrorContains(t, err, "backup")
	}
	require.NoDirExists(t, filepath.Join(dir, damagedDir))
}

// A node of two was stopped, and the other one continued alone. If the data of the stopped one is
// damaged, it can copy everything.
func TestDamageWhileAnotherNodeIsTheOnlyVoter(t *testing.T) {
	c := voters("c01", "c02")
	c.Servers[0].Suffrage = raft.Nonvoter
	dir := testData(t, true, c)
	require.NoError(t, os.Truncate(filepath.Join(dir, votesFile), 3))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.True(t, s.Rebuilding)
	require.NoError(t, s.Close())
}

// A new leader may replace the last entries of a log, which makes it shorter. The node must not
// take this for a loss of data when it restarts.
func TestLogEndAfterCut(t *testing.T) {
	dir := testData(t, true, voters("c01", "c02", "c03"))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.NoError(t, s.Logs.DeleteRange(31, 40))
	copied := t.TempDir() // it is killed here
	require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
	require.NoError(t, s.Close())
	for _, d := range []string{copied, dir} {
		s, err = openTestStores(t, d, nil)
		require.NoError(t, err)
		require.False(t, s.Rebuilding || s.MayLackEntries)
		requireData(t, s, 30, d)
		require.NoError(t, s.Close())
	}
}

// If the only file of the log is lost after a kill, the snapshot does not tell how far the log
// went. The node may have acknowledged what was in it, so it votes only after it has caught up.
func TestNodeWithOnlyASnapshotMayLackEntries(t *testing.T) {
	dir := testData(t, false, voters("c01", "c02", "c03"))
	v, _, err := openVotes(dir)
	require.NoError(t, err)
	require.NoError(t, v.lower(0)) // as if there had been only one file
	require.NoError(t, os.RemoveAll(filepath.Join(dir, logDir)))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.False(t, s.Rebuilding)
	require.True(t, s.MayLackEntries)
	require.NoError(t, s.Close())
}

// The same holds if the last of several files is lost.
func TestNodeWithoutItsLastSegmentMayLackEntries(t *testing.T) {
	dir := testData(t, true, voters("c01", "c02", "c03"))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.NoError(t, s.Logs.StoreLog(entryAt(41, testTerm, strings.Repeat("x", segmentBytes))))
	require.NoError(t, s.Logs.StoreLog(entryAt(42, testTerm, "x")))
	killed := t.TempDir()
	require.NoError(t, os.CopyFS(killed, os.DirFS(dir)))
	require.NoError(t, s.Close())
	require.NoError(t, os.Remove(filepath.Join(killed, logDir, fmt.Sprintf("%020d.log", 42))))
	s, err = openTestStores(t, killed, nil)
	require.NoError(t, err)
	require.True(t, s.MayLackEntries)
	require.NoError(t, s.Close())
}

const testTerm = 7

func openTestStores(t testing.TB, dir string, log *bytes.Buffer) (*Stores, error) {
	t.Helper()
	w := io.Discard
	if log != nil {
		w = log
	}
	return Open(Config{
		Dir: dir, Node: "c01", Disk: faults.SoundDisk{}, NeedsSync: needsSync,
		Logger: slog.New(slog.NewTextHandler(w, nil)),
	})
}

func voters(names ...string) raft.Configuration {
	var c raft.Configuration
	for _, n := range names {
		c.Servers = append(c.Servers, raft.Server{
			ID:      raft.ServerID(n),
			Address: raft.ServerAddress(n),
		})
	}
	return c
}

// testData creates the Dir of a node, with votes, snapshots up to entry 20, and a log up to entry
// 40 in several segments. Then it closes the files, or leaves them like a killed process.
func testData(t testing.TB, closed bool, c raft.Configuration) string {
	t.Helper()
	dir := quickDir(t)
	v, _, err := openVotes(dir)
	require.NoError(t, err)
	require.NoError(t, v.SetUint64([]byte(keyCurrentTerm), testTerm))
	require.NoError(t, v.SetUint64([]byte(KeyCluster), 99))
	l, _, err := openDiskLog(filepath.Join(dir, logDir), testFileOps(), v, needsSync)
	require.NoError(t, err)
	l.segmentSize = 150
	snapshots, err := openSnapshots(dir, faults.SoundDisk{}, hclog.NewNullLogger())
	require.NoError(t, err)
	for i := uint64(1); i <= 40; i++ {
		e := entryAt(i, testTerm, fmt.Sprint("entry ", i))
		if i == 1 || i == 30 {
			e.Type = raft.LogConfiguration
			e.Data = raft.EncodeConfiguration(c)
		}
		require.NoError(t, l.StoreLog(e))
		if i%10 == 0 && i <= 20 {
			_, trans := raft.NewInmemTransport("")
			sink, err := snapshots.Create(1, i, testTerm, c, 1, trans)
			require.NoError(t, err)
			_, err = fmt.Fprint(sink, "state at ", i)
			require.NoError(t, err)
			require.NoError(t, sink.Close())
		}
	}
	require.NoError(t, l.DeleteRange(1, 15))
	if closed {
		require.NoError(t, l.Close())
		return dir
	}
	require.NoError(t, l.Sync())
	copied := filepath.Join(quickDir(t), "copy")
	require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
	require.NoError(t, l.Close())
	return copied
}

// quickDir returns a temporary directory, which is in memory if possible. These tests do not depend
// on what a disk does.
func quickDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "raftlog")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}

// dataFiles returns all files with data of a node.
func dataFiles(t testing.TB, dir string) (files []string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if name, _ := filepath.Rel(dir, path); err == nil && !d.IsDir() && name != lockFile {
			files = append(files, name)
		}
		return err
	}))
	require.Greater(t, len(files), 4)
	return files
}

// requireData checks that a node has the data of testData up to an entry.
func requireData(t testing.TB, s *Stores, last uint64, what string) {
	t.Helper()
	term, err := s.Stable.GetUint64([]byte(keyCurrentTerm))
	require.NoError(t, err, what)
	require.Equal(t, uint64(testTerm), term, what)
	end, err := s.Logs.LastIndex()
	require.NoError(t, err, what)
	require.Equal(t, last, end, what)
	for i := uint64(21); i <= last; i++ {
		var e raft.Log
		require.NoError(t, s.Logs.GetLog(i, &e), what)
		if e.Type == raft.LogCommand {
			require.Equal(t, fmt.Sprint("entry ", i), string(e.Data), what)
		}
		require.Equal(t, uint64(testTerm), e.Term, what)
	}
	all, err := s.Snapshots.List()
	require.NoError(t, err, what)
	require.Equal(t, uint64(20), all[0].Index, what)
	_, r, err := s.Snapshots.Open(all[0].ID)
	require.NoError(t, err, what)
	state, err := io.ReadAll(r)
	require.NoError(t, err, what)
	require.Equal(t, "state at 20", string(state), what)
	require.NoError(t, r.Close())
}

// requireRebuilding checks that a node has discarded its data except for what it must remember, and
// that its log names the damaged file.
func requireRebuilding(t testing.TB, dir string, s *Stores, said, file, what string) {
	t.Helper()
	require.True(t, s.Rebuilding, what)
	last, err := s.Logs.LastIndex()
	require.NoError(t, err, what)
	require.Zero(t, last, what)
	all, err := s.Snapshots.List()
	require.NoError(t, err, what)
	require.Empty(t, all, what)
	require.Contains(t, said, "is damaged", what)
	require.DirExists(t, filepath.Join(dir, damagedDir), what)
	if file != votesFile {
		id, err := s.Stable.GetUint64([]byte(KeyCluster))
		require.NoError(t, err, what)
		require.Equal(t, uint64(99), id, what)
	}
}

// fileChange is a change of a file's contents.
type fileChange struct {
	what string
	do   func(b []byte) []byte
}

// changesOf returns many changes: flipped bits, overwritten and removed parts, and a cut at every
// byte.
func changesOf(rng *rand.Rand, size int) (all []fileChange) {
	for at := range size {
		bit := byte(1) << rng.IntN(8)
		all = append(all, fileChange{fmt.Sprintf("bit %#x at %d", bit, at), func(b []byte) []byte {
			b[at] ^= bit
			return b
		}},
			fileChange{fmt.Sprint("cut at ", at), func(b []byte) []byte { return b[:at] }})
	}
	for range 20 {
		from := rng.IntN(size)
		to := from + 1 + rng.IntN(size-from)
		all = append(all, fileChange{
			fmt.Sprintf("zeros from %d to %d", from, to),
			func(b []byte) []byte { clear(b[from:to]); return b },
		},
			fileChange{fmt.Sprintf("%d to %d are missing", from, to), func(b []byte) []byte {
				return append(b[:from], b[to:]...)
			}})
	}
	return all
}

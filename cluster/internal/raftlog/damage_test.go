package raftlog

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/faults"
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
				if testing.Short() && i%7 != 0 {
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
					requireWhole(t, s, 40, change.what)
				case change.do == nil && file == oldest: // the snapshot has all of it
					requireWhole(t, s, 40, change.what)
				case strings.HasPrefix(file, filepath.Join(snapshotsDir, "7-10-")):
					require.Contains(t, said.String(), "a snapshot is damaged", change.what)
					requireWhole(t, s, 40, change.what)
				case strings.HasPrefix(file, snapshotsDir) && !s.rebuilding:
					require.Fail(t, "the newest snapshot is damaged, and not missed", change.what)
				default:
					requireRebuilding(t, damaged, s, said.String(), file, change.what)
				}
				require.NoError(t, s.close())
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
	try := func(what string, b []byte, check func(s *stores, said, dir string)) {
		t.Helper()
		damaged := filepath.Join(base, "one")
		require.NoError(t, os.CopyFS(damaged, os.DirFS(dir)))
		require.NoError(t, os.WriteFile(filepath.Join(damaged, file), b, 0o600))
		var said bytes.Buffer
		s, err := openTestStores(t, damaged, &said)
		require.NoError(t, err, what)
		check(s, said.String(), damaged)
		require.True(t, !s.forgetful || s.rebuilding || hasAmnesia(damaged),
			"%s: the next start would not know", what)
		require.NoError(t, s.close())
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
		try(what, whole[:at:at], func(s *stores, said, _ string) {
			require.False(t, s.rebuilding, what)
			require.Equal(t, !atEnd, strings.Contains(said, "was incomplete and is removed"), what)
			require.Equal(t, !atEnd, s.forgetful, what)
			if last > 20 {
				requireWhole(t, s, last, what)
			}
		})
		b := bytes.Clone(whole)
		b[at] ^= 1 << rng.IntN(8)
		what = fmt.Sprint("flipped at ", at)
		try(what, b, func(s *stores, said, dir string) {
			switch {
			case at < lastBegins:
				requireRebuilding(t, dir, s, said, file, what)
			case at < lastBegins+4: // its length
				require.True(t, s.forgetful, what)
				requireWhole(t, s, 39, what)
			default:
				require.True(t, s.forgetful, what)
				require.Contains(t, said, "level=ERROR", what)
				requireWhole(t, s, 39, what)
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
				require.True(t, s.rebuilding)
				if tt.said != "" {
					require.Contains(t, said.String(), tt.said)
				}
				tt.said = ""
				require.NoError(t, s.close())
			}
			text, err := os.ReadFile(filepath.Join(dir, rebuildFile))
			require.NoError(t, err)
			require.Contains(t, string(text), dir)
			require.NoError(t, rebuilt(dir))
			s, err := openTestStores(t, dir, nil)
			require.NoError(t, err)
			require.False(t, s.rebuilding)
			require.NoError(t, s.close())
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
	require.NoDirExists(t, filepath.Join(dir, asideDir))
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
	require.True(t, s.rebuilding)
	require.NoError(t, s.close())
}

// A new leader may replace the last entries of a log, which makes it shorter. The node must not
// take this for a loss of data when it restarts.
func TestLogEndAfterCut(t *testing.T) {
	dir := testData(t, true, voters("c01", "c02", "c03"))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.NoError(t, s.logs.DeleteRange(31, 40))
	copied := t.TempDir() // it is killed here
	require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
	require.NoError(t, s.close())
	for _, d := range []string{copied, dir} {
		s, err = openTestStores(t, d, nil)
		require.NoError(t, err)
		require.False(t, s.rebuilding || s.forgetful)
		requireWhole(t, s, 30, d)
		require.NoError(t, s.close())
	}
}

// If an entry cannot be read while raft is running, the process does not end. The read waits, and
// the node reports the trouble.
func TestUnreadableEntry(t *testing.T) {
	l := openGuarded(t, faults.SoundDisk{})
	require.NoError(t, l.StoreLogs(entriesAt(1, 3)))
	f, err := os.OpenFile(l.tail().path, os.O_RDWR, 0)
	require.NoError(t, err)
	from, _ := l.tail().bounds(2)
	_, err = f.WriteAt([]byte{0xff}, from+recordHeader+3)
	require.NoError(t, err)
	require.NoError(t, f.Close())
	read := make(chan error)
	var e raft.Log
	go func() { read <- l.GetLog(2, &e) }()
	for l.fitness.trouble() == nil {
		select {
		case err := <-read:
			t.Fatal("it was read: ", err)
		default:
		}
	}
	l.fitness.retry()
	require.Error(t, l.fitness.trouble(), "it does not get well by itself")
	close(l.fitness.closing)
	require.NoError(t, <-read)
	require.Equal(t, raft.LogNoop, e.Type)
}

// FuzzVotes checks that reading the votes never panics, and that they are read as they were
// written.
func FuzzVotes(f *testing.F) {
	f.Add(encodeVotes(map[string][]byte{"a": {1, 2}, "b": nil}))
	f.Add([]byte(votesMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		values, err := decodeVotes(b)
		if err != nil {
			return
		}
		again, err := decodeVotes(encodeVotes(values))
		require.NoError(t, err)
		require.Equal(t, values, again)
	})
}

// If the only file of the log is lost after a kill, the snapshot does not tell how far the log
// went. The node may have acknowledged what was in it, so it votes only after it has caught up.
func TestNodeWithOnlyASnapshotIsForgetful(t *testing.T) {
	dir := testData(t, false, voters("c01", "c02", "c03"))
	v, _, err := openVotes(dir)
	require.NoError(t, err)
	require.NoError(t, v.lower(0)) // as if there had been only one file
	require.NoError(t, os.RemoveAll(filepath.Join(dir, logDir)))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.False(t, s.rebuilding)
	require.True(t, s.forgetful)
	require.NoError(t, s.close())
}

// The same holds if the last of several files is lost.
func TestNodeWithoutItsLastSegmentIsForgetful(t *testing.T) {
	dir := testData(t, true, voters("c01", "c02", "c03"))
	s, err := openTestStores(t, dir, nil)
	require.NoError(t, err)
	require.NoError(t, s.logs.StoreLog(entryAt(41, testTerm, strings.Repeat("x", segmentBytes))))
	require.NoError(t, s.logs.StoreLog(entryAt(42, testTerm, "x")))
	killed := t.TempDir()
	require.NoError(t, os.CopyFS(killed, os.DirFS(dir)))
	require.NoError(t, s.close())
	require.NoError(t, os.Remove(filepath.Join(killed, logDir, fmt.Sprintf("%020d.log", 42))))
	s, err = openTestStores(t, killed, nil)
	require.NoError(t, err)
	require.True(t, s.forgetful)
	require.NoError(t, s.close())
}

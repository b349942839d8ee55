package disk_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/migrate/boltfile"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/storagetest"
)

func TestDamagedFilesAreReported(t *testing.T) {
	longtest.Only(t, "a hundred copies of 30 MB; package diskstore has a small form")
	storagetest.Damage(t, func(dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"), disk.WithNoSync())
	})
}

// What a process leaves behind that is killed while it creates the store is removed.
func TestUnfinishedFileIsRemoved(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"mqtt.db.new123", "mqtt.db.news", "other.db.new123"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	opened(t, filepath.Join(dir, "mqtt.db"))
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)
	for i := range files {
		files[i] = filepath.Base(files[i])
	}
	require.Equal(t, []string{"mqtt.db", "mqtt.db.news", "other.db.new123"}, files)
}

// oldFile writes the file of an earlier release, with one Commit for each list of operations.
func oldFile(t *testing.T, path string, commits ...[]shoal.Op) {
	t.Helper()
	f, err := boltfile.Open(path, boltfile.Options{NoSync: true})
	require.NoError(t, err)
	for _, ops := range commits {
		var list []boltfile.Op
		for _, op := range ops {
			list = append(list, boltfile.Op(op))
		}
		require.NoError(t, f.Commit(list))
	}
	require.NoError(t, f.Close())
}

// A damaged file causes errors, and never a panic or a deadlock.
func TestDamagedFile(t *testing.T) {
	whole := filepath.Join(t.TempDir(), "mqtt.db")
	var ops []shoal.Op
	for i := range 5000 {
		ops = append(ops, one(fmt.Sprint("s", i%10), fmt.Sprintf("key %05d", i),
			fmt.Sprintf("value %0100d", i))...)
	}
	oldFile(t, whole, ops, []shoal.Op{{Space: "s0"}})
	good, err := os.ReadFile(whole)
	require.NoError(t, err)
	const page = 4096

	damages := map[string]func(b []byte) []byte{
		"a byte":         func(b []byte) []byte { return b[:1] },
		"half":           func(b []byte) []byte { return b[:len(b)/2] },
		"two pages":      func(b []byte) []byte { return b[:2*page] },
		"no meta pages":  func(b []byte) []byte { clear(b[:2*page]); return b },
		"zeros":          func(b []byte) []byte { clear(b[2*page:]); return b },
		"page of ones":   func(b []byte) []byte { fill(b[4*page:6*page], 0xff); return b },
		"all ones":       func(b []byte) []byte { fill(b[2*page:], 0xff); return b },
		"shifted a byte": func(b []byte) []byte { copy(b[2*page+1:], b[2*page:]); return b },
	}
	for seed := range uint64(10) {
		damages[fmt.Sprint("random bytes ", seed)] = func(b []byte) []byte {
			r := rand.New(rand.NewPCG(seed, 0))
			for range 2000 {
				b[2*page+r.IntN(len(b)-2*page)] = byte(r.Uint32())
			}
			return b
		}
		damages[fmt.Sprint("page headers ", seed)] = func(b []byte) []byte {
			r := rand.New(rand.NewPCG(seed, 1))
			for at := 2 * page; at+16 <= len(b); at += page {
				b[at+r.IntN(16)] = byte(r.Uint32())
			}
			return b
		}
	}
	failures := 0
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "mqtt.db")
			require.NoError(t, os.WriteFile(path, damage(append([]byte(nil), good...)), 0o600))
			if err := useAll(t, path); err != nil {
				failures++
				require.ErrorContains(t, err, path)
			} else if name[0] != 'r' && name[:4] != "page" {
				t.Error("this damage was not noticed")
			}
		})
	}
	require.Greater(t, failures, len(damages)/2)
}

// An empty file is not treated as a new one, and a file needs both of its first two pages.
func TestLossIsReportedWithAdvice(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mqtt.db")
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	err := disk.Open(path).Open(t.Context())
	require.ErrorIs(t, err, disk.ErrDamaged)
	require.ErrorContains(t, err, "it is empty")
	require.ErrorContains(t, err, "restore a copy of the file, or move it away")

	for page := range 2 {
		require.NoError(t, os.RemoveAll(path))
		oldFile(t, path, one("s", "1", "v"), one("s", "2", "v"), one("s", "3", "v"))
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		clear(content[page*4096 : (page+1)*4096])
		require.NoError(t, os.WriteFile(path, content, 0o600))
		err = disk.Open(path).Open(t.Context())
		require.ErrorIs(t, err, disk.ErrDamaged)
		require.ErrorContains(t, err, "the last commit may be missing")
		require.NoError(t, opened(t, path, disk.WithAcceptLoss()).Close())
		require.NoError(t, opened(t, path).Close(), "opened once, it is whole again")
	}
}

// A file with the previous format, which had no sums, can be read.
func TestOlderFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mqtt.db")
	db, err := bbolt.Open(path, 0o600, nil)
	require.NoError(t, err)
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucket([]byte("s"))
		require.NoError(t, err)
		return bucket.Put([]byte("k"), []byte("value"))
	}))
	require.NoError(t, db.Close())
	s := opened(t, path)
	require.Equal(t, map[string]int{"value": 1}, values(t, s, "s"))
	require.NoError(t, s.Commit(t.Context(), one("s", "k2", "value")))
	require.NoError(t, s.Close())
	require.Equal(t, map[string]int{"value": 2}, values(t, opened(t, path), "s"))
}

// comqtt's programs also store their sessions in a bbolt file, and their configuration files
// contain its path. Such a file is not changed.
func TestFileOfComqttIsLeftAlone(t *testing.T) {
	path := filepath.Join(t.TempDir(), "comqtt.db")
	db, err := bbolt.Open(path, 0o600, nil)
	require.NoError(t, err)
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		_, err := tx.CreateBucket([]byte("__storm_db"))
		return err
	}))
	require.NoError(t, db.Close())
	before, err := os.ReadFile(path)
	require.NoError(t, err)
	require.ErrorIs(t, disk.Open(path).Open(t.Context()), disk.ErrForeign)
	after, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, before, after)
}

func TestNewerFormatIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mqtt.db")
	oldFile(t, path)
	db, err := bbolt.Open(path, 0o600, nil)
	require.NoError(t, err)
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error {
			return b.Put([]byte("version"), []byte{9})
		})
	}))
	require.NoError(t, db.Close())
	err = disk.Open(path).Open(t.Context())
	require.ErrorIs(t, err, disk.ErrNewerFormat)
	require.ErrorContains(t, err, "has format 9, and this program knows 2")

	require.NoError(t, os.Remove(path))
	require.NoError(t, opened(t, path).Close())
	require.NoError(t, os.WriteFile(filepath.Join(path, "FORMAT"), []byte("shoal store, format 9\n"),
		0o600))
	require.ErrorIs(t, disk.Open(path).Open(t.Context()), disk.ErrNewerFormat)
}

// Without the end of its log, a store opens only if the loss is accepted.
func TestMissingCommitsAreReported(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mqtt.db")
	s := opened(t, path)
	for i := range 10 {
		require.NoError(t, s.Commit(t.Context(), one("s", fmt.Sprint(i), fmt.Sprintf("%01000d", 0))))
	}
	require.NoError(t, s.Close())
	logs, err := filepath.Glob(filepath.Join(path, "*.log"))
	require.NoError(t, err)
	require.NoError(t, os.Truncate(logs[len(logs)-1], 4500))

	err = disk.Open(path).Open(t.Context())
	require.ErrorIs(t, err, disk.ErrDamaged)
	require.ErrorContains(t, err, "the last 6 of 10 commits are missing")
	require.NoError(t, opened(t, path, disk.WithAcceptLoss()).Close())
	require.Equal(t, map[string]int{fmt.Sprintf("%01000d", 0): 4}, values(t, opened(t, path), "s"))
}

func fill(b []byte, v byte) {
	for i := range b {
		b[i] = v
	}
}

// useAll opens the file, and reads and writes all of it. It returns the first error.
func useAll(t *testing.T, path string) (first error) {
	s := disk.Open(path, disk.WithNoSync())
	note := func(err error) {
		if first == nil {
			first = err
		}
	}
	note(s.Open(t.Context()))
	for range 2 {
		for i := range 10 {
			space := fmt.Sprint("s", i)
			note(s.Scan(t.Context(), space, nil, none))
			note(s.Commit(t.Context(), one(space, "key 00011", "new")))
			note(s.Commit(t.Context(), []shoal.Op{
				{Space: space, Key: []byte("key 04000")},
				{Space: space},
			}))
		}
	}
	note(s.Close())
	return first
}

// values returns how often each value occurs in a Space.
func values(t *testing.T, s *disk.Store, space string) map[string]int {
	t.Helper()
	counts := map[string]int{}
	require.NoError(t, s.Scan(t.Context(), space, nil, func(_, value []byte) error {
		counts[string(value)]++
		return nil
	}))
	return counts
}

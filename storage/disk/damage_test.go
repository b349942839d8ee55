package disk_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal"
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

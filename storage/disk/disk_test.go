package disk_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/storagetest"
)

func TestContract(t *testing.T) {
	storagetest.Run(t, func(_ *testing.T, dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"), disk.WithNoSync())
	}, storagetest.Persistent())
}

func TestContractSynced(t *testing.T) {
	longtest.Only(t, "hundreds of fsyncs")
	storagetest.Run(t, func(_ *testing.T, dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"))
	}, storagetest.Persistent())
}

func one(space, key, value string) []shoal.Op {
	return []shoal.Op{{Space: space, Key: []byte(key), Value: []byte(value)}}
}

func opened(t *testing.T, path string, opts ...disk.Option) *disk.Store {
	t.Helper()
	s := disk.Open(path, append(opts, disk.WithNoSync())...)
	require.NoError(t, s.Open(t.Context()))
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func none([]byte, []byte) error { return nil }

func TestOpenDoesNoIOUntilAsked(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "a", "b", "mqtt.db")
	s := disk.Open(path, disk.WithNoSync())
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, entries)
	require.ErrorIs(t, s.Commit(t.Context(), one("s", "k", "v")), disk.ErrNotOpen)
	require.ErrorIs(t, s.Scan(t.Context(), "s", nil, none), disk.ErrNotOpen)

	require.NoError(t, s.Open(t.Context()))
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o700), info.Mode().Perm())
	require.ErrorContains(t, s.Open(t.Context()), "already open")
	require.NoError(t, s.Commit(t.Context(), one("s", "k", "v")))
	require.NoError(t, s.Close())
	require.NoError(t, s.Close(), "closing twice")
	require.ErrorIs(t, s.Open(t.Context()), shoal.ErrStorageClosed)
}

func TestCloseWithoutOpen(t *testing.T) {
	s := disk.Open(filepath.Join(t.TempDir(), "mqtt.db"))
	require.NoError(t, s.Close())
	require.ErrorIs(t, s.Commit(t.Context(), nil), shoal.ErrStorageClosed)
}

func TestOpenErrorsNameTheFile(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	require.NoError(t, os.WriteFile(file, []byte("no database, but long enough to be looked at"),
		0o600))
	for _, path := range []string{filepath.Join(file, "mqtt.db"), file, dir} {
		s := disk.Open(path)
		require.ErrorContains(t, s.Open(t.Context()), path)
		require.NoError(t, s.Close())
	}
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Contains(t, string(content), "no database", "a file of somebody else's was changed")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, disk.Open(filepath.Join(dir, "mqtt.db")).Open(ctx), context.Canceled)
}

// A new volume is an empty directory, which cannot be replaced, and may have lost+found.
func TestEmptyDirectory(t *testing.T) {
	for _, had := range [][]string{nil, {"lost+found", ".snapshot"}, {"store.new123"}} {
		dir := t.TempDir()
		for _, name := range had {
			require.NoError(t, os.Mkdir(filepath.Join(dir, name), 0o700))
		}
		before, err := os.Stat(dir)
		require.NoError(t, err)
		s := opened(t, dir)
		require.NoError(t, s.Commit(t.Context(), one("s", "k", "v")))
		require.ErrorIs(t, disk.Open(dir, disk.WithLockTimeout(0)).Open(t.Context()), disk.ErrLocked)
		require.NoError(t, s.Close())
		after, err := os.Stat(dir)
		require.NoError(t, err)
		require.True(t, os.SameFile(before, after))

		require.NoError(t, os.WriteFile(filepath.Join(dir, "notes.txt"), nil, 0o600))
		var values []string
		require.NoError(t, opened(t, dir).Scan(t.Context(), "s", nil, func(_, value []byte) error {
			values = append(values, string(value))
			return nil
		}))
		require.Equal(t, []string{"v"}, values)
	}
}

func TestLock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mqtt.db")
	first := opened(t, path)

	err := disk.Open(path, disk.WithLockTimeout(0)).Open(t.Context())
	require.ErrorIs(t, err, disk.ErrLocked)
	require.ErrorContains(t, err, path)
	require.ErrorIs(t, disk.Open(path, disk.WithLockTimeout(50*time.Millisecond)).Open(t.Context()),
		disk.ErrLocked)

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	err = disk.Open(path, disk.WithLockTimeout(time.Hour)).Open(ctx)
	require.ErrorIs(t, err, disk.ErrLocked)
	require.ErrorIs(t, err, context.DeadlineExceeded)

	// A store that waits for the lock gets it when the other one is closed.
	second := disk.Open(path, disk.WithLockTimeout(time.Hour), disk.WithNoSync())
	got := make(chan error, 1)
	go func() { got <- second.Open(t.Context()) }()
	require.NoError(t, first.Close())
	require.NoError(t, <-got)
	require.NoError(t, second.Close())
}

// Scan has no open transaction while it calls its function, also between batches.
func TestScanFuncMayWrite(t *testing.T) {
	s := opened(t, filepath.Join(t.TempDir(), "mqtt.db"))
	var ops []shoal.Op
	for i := range 3000 {
		ops = append(ops, one("s", fmt.Sprintf("%04d", i), "v")...)
	}
	require.NoError(t, s.Commit(t.Context(), ops))
	seen := 0
	big := make([]byte, 1<<20)
	require.NoError(t, s.Scan(t.Context(), "s", nil, func(key, value []byte) error {
		seen++
		if seen%100 != 0 {
			return nil
		}
		ops := []shoal.Op{
			{Space: "s", Key: append([]byte(nil), key...)},
			{Space: "big", Key: key, Value: big},
		}
		clear(value)
		return s.Commit(t.Context(), ops)
	}))
	require.Equal(t, 3000, seen)
}

func TestCommitWaitsNoLongerThanItsContext(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mqtt.db")
	first := opened(t, path)
	waiting := disk.Open(path, disk.WithLockTimeout(time.Hour))
	opening, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	started := make(chan struct{})
	go func() {
		close(started)
		done <- waiting.Open(opening) // has the turn until stop
	}()
	<-started
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	err := waiting.Commit(ctx, one("s", "k", "v"))
	require.Error(t, err)
	stop()
	require.ErrorIs(t, <-done, context.Canceled)
	require.NoError(t, waiting.Close())
	require.NoError(t, first.Commit(t.Context(), one("s", "k", "v")))
}

func BenchmarkCommit(b *testing.B) {
	storagetest.Benchmark(b, func(_ *testing.B, dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"))
	})
}

func BenchmarkCommitNoSync(b *testing.B) {
	storagetest.Benchmark(b, func(_ *testing.B, dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"), disk.WithNoSync())
	})
}

func BenchmarkSize(b *testing.B) {
	storagetest.BenchmarkSize(b, func(dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"))
	})
}

func BenchmarkBroker(b *testing.B) {
	storagetest.BenchmarkBroker(b, func(dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"))
	}, nil)
}

func BenchmarkDrop(b *testing.B) {
	storagetest.BenchmarkDrop(b, func(dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "store.db"))
	})
}

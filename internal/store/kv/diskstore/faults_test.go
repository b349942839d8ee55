package diskstore

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// operation is a call of the file system for a kind of file, such as ".log".
type operation struct {
	kind errorfs.OpKind
	file string
}

func operationOf(op errorfs.Op) operation {
	name := strings.Trim(filepath.Base(op.Path), "0123456789")
	if strings.HasPrefix(name, "marker.") || strings.HasPrefix(name, "temporary.") {
		name, _, _ = strings.Cut(name, ".")
	}
	return operation{op.Kind, name}
}

// faultyLife opens a store with a file system that has faults, and lets pebble change its log,
// write tables, merge them and read them. Any of that may fail. The model gets what was committed.
// The result is nil if Open has failed.
func faultyLife(t *testing.T, cfg Config, m model, opened func()) *Store {
	t.Helper()
	s, err := openStore(cfg)
	if err != nil {
		require.NotErrorIs(t, err, ErrDamaged)
		return nil
	}
	opened()
	for round := range 3 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		op := Op{Space: "s", Key: fmt.Append(nil, round), Value: make([]byte, 200<<10)}
		// The long key ends up in the manifest, so that pebble starts a new one.
		long := Op{Space: "z", Key: make([]byte, 600<<10), Value: []byte{}}
		if s.Commit(ctx, []Op{op, long}) == nil {
			m["s"][string(op.Key)] = string(op.Value)
		}
		if s.takeTurn(ctx) == nil {
			if db := s.db; db.pebble != nil {
				_ = db.run(ctx, func() error { return db.pebble.Compact(ctx, []byte{0}, []byte{0xff}, false) })
			}
			s.endTurn()
		}
		err := s.Scan(ctx, "s", nil, func(_, _ []byte) error { return nil })
		cancel()
		require.NotErrorIs(t, err, ErrDamaged)
	}
	return s
}

// withEntries returns the configuration of a closed store that has a table and a log.
func withEntries(t *testing.T, inject func(errorfs.Op) error) (Config, model) {
	t.Helper()
	cfg := config(filepath.Join(t.TempDir(), "db"))
	m := make(model)
	cfg.Reserve = diskspace.New(cfg.Path, diskspace.Sizes{OneIn: 1})
	s := opened(t, cfg)
	m.commit(t, s, Op{Space: "s", Key: []byte("in a table"), Value: make([]byte, 1000)})
	require.NoError(t, s.db.pebble.Flush())
	m.commit(t, s, Op{Space: "s", Key: []byte("in the log"), Value: make([]byte, 1000)})
	require.NoError(t, s.Close())
	cfg.NoSync = false
	cfg.FS = errorfs.Wrap(unsynced{vfs.Default}, errorfs.InjectorFunc(inject))
	return cfg, m
}

// unsynced does not wait for the disk, which would only make the test slow.
type unsynced struct{ vfs.FS }

type unsyncedFile struct{ vfs.File }

func (u unsynced) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := u.FS.Create(name, c)
	return unsyncedFile{f}, err
}

func (u unsynced) OpenDir(name string) (vfs.File, error) {
	f, err := u.FS.OpenDir(name)
	return unsyncedFile{f}, err
}

func (unsyncedFile) Sync() error     { return nil }
func (unsyncedFile) SyncData() error { return nil }

// fault is an operation that fails from the start, or only once the store is open.
type fault struct {
	operation
	whenOpen bool
}

// allFaults returns a fault for each operation that pebble uses.
func allFaults(t *testing.T) map[fault]bool {
	t.Helper()
	var mu sync.Mutex
	var isOpen atomic.Bool
	seen := make(map[fault]bool)
	cfg, m := withEntries(t, func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		seen[fault{operationOf(op), isOpen.Load()}] = true
		return nil
	})
	require.NoError(t, faultyLife(t, cfg, m, func() { isOpen.Store(true) }).Close())
	require.Contains(t, seen, fault{operation{errorfs.OpCreate, "MANIFEST-"}, true})
	return seen
}

// Each operation of the file system fails with each error for a while. The process goes on, the
// store works again by itself, and has everything that was committed.
func TestEachOperationFails(t *testing.T) {
	t.Parallel()
	faults := map[fault]bool{{operation{errorfs.OpCreate, ".log"}, true}: true}
	if longtest.Enabled(t) {
		faults = allFaults(t)
	}
	var running sync.WaitGroup
	places := make(chan struct{}, 8) // the cases mostly wait
	for f := range faults {
		for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.EIO, syscall.EROFS, syscall.ENOSPC} {
			places <- struct{}{}
			running.Go(func() {
				defer func() { <-places }()
				t.Run(fmt.Sprint(f, errno), func(t *testing.T) {
					failAndRecover(t, f.whenOpen, errno, func(op operation) bool { return op == f.operation })
				})
			})
		}
	}
	running.Wait()
}

// An operation also fails in the middle of a file, and while the store is being opened again.
func TestSomeOperationsFail(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "each case waits for the store to open again")
	for _, errno := range []syscall.Errno{syscall.EMFILE, syscall.EIO, syscall.ENOSPC} {
		for _, period := range []int64{7, 19, 37, 61, 97} {
			t.Run(fmt.Sprint(errno, period), func(t *testing.T) {
				t.Parallel()
				var calls atomic.Int64
				failAndRecover(t, true, errno, func(operation) bool { return calls.Add(1)%period == 0 })
			})
		}
	}
}

func failAndRecover(t *testing.T, whenOpen bool, errno syscall.Errno, which func(operation) bool) {
	var fails atomic.Bool
	cfg, m := withEntries(t, func(op errorfs.Op) error {
		if fails.Load() && which(operationOf(op)) {
			return &os.PathError{Op: "injected", Path: op.Path, Err: errno}
		}
		return nil
	})
	fails.Store(!whenOpen)
	s := faultyLife(t, cfg, m, func() { fails.Store(true) })
	fails.Store(false)
	if s == nil {
		s = opened(t, cfg)
	}
	last := Op{Space: "s", Key: []byte("last"), Value: []byte("v")}
	eventually(t, func() bool { return s.Commit(t.Context(), []Op{last}) == nil }, "it works again")
	m["s"]["last"] = "v"
	require.Zero(t, s.abandoned, "pebble has given back its memory and descriptors")
	require.NoError(t, s.Close())

	missing := maps.Clone(m["s"])
	require.NoError(t, opened(t, cfg).Scan(t.Context(), "s", nil, func(key, value []byte) error {
		if missing[string(key)] == string(value) {
			delete(missing, string(key))
		}
		return nil
	}))
	require.Zero(t, len(missing)) //nolint:testifylint // the values are too long to print
}

// A disk that has become read-only still has the entries, and no other process gets the store.
func TestStoreThatCannotWriteIsRead(t *testing.T) {
	t.Parallel()
	var fails atomic.Bool
	cfg, m := withEntries(t, func(op errorfs.Op) error {
		if fails.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return syscall.EROFS
		}
		return nil
	})
	s := opened(t, cfg)
	fails.Store(true)
	for range 2 {
		err := s.Commit(t.Context(), []Op{{Space: "other", Key: []byte("k"), Value: []byte("v")}})
		require.ErrorIs(t, err, syscall.EROFS)
		m.check(t, s)
	}
	_, err := Open(cfg)
	require.ErrorIs(t, err, ErrLocked)
}

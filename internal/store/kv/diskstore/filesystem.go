package diskstore

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// pebble ends the process if it cannot write its log or its manifest. So on a full disk these
// writes take space from the reserve, and then wait until there is some. Meanwhile the caller of
// the Store gets diskspace.ErrFull. The write of a table fails instead: pebble deletes what it has
// of it, and begins again.

// fullPause is the time between two attempts to write to a full disk.
const fullPause = 100 * time.Millisecond

// fileSystem is the vfs.FS of one open database.
type fileSystem struct {
	vfs.FS
	reserve *diskspace.Reserve
	noSync  bool
	waiting chan struct{} // gets an element whenever a write that a Commit needs finds no space

	// failed is cancelled, with the cause, when pebble cannot go on.
	failed context.Context //nolint:containedctx // it is the state of the database
	fail   context.CancelCauseFunc

	damaged   atomic.Bool            // a read has found damage
	rewriting atomic.Pointer[string] // the file of values that pebble last began to rewrite

	mu        sync.RWMutex // held for reading during each change of the disk
	abandoned bool
}

func newFileSystem(cfg *Config) *fileSystem {
	f := &fileSystem{
		FS: vfs.Default, reserve: cfg.Reserve, noSync: cfg.NoSync, waiting: make(chan struct{}, 1),
	}
	f.failed, f.fail = context.WithCancelCause(context.Background())
	return f
}

// abandon stops all changes for good, for a database that cannot be closed. Another one may then
// open the directory.
func (f *fileSystem) abandon() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.abandoned = true
}

func (f *fileSystem) change(fn func() error) error {
	f.mu.RLock()
	if f.abandoned {
		f.mu.RUnlock()
		select {} // pebble would panic after an error
	}
	defer f.mu.RUnlock()
	return fn()
}

// use says what a file is for.
type use struct {
	table  bool // or a file of values
	urgent bool // Commits wait for it
}

func useOf(name string, category vfs.DiskWriteCategory) use {
	table := strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, valuesSuffix)
	return use{table, !table || strings.Contains(string(category), "flush")}
}

// write calls fn, which needs about so many bytes, until the disk has room for it.
func (f *fileSystem) write(u use, bytes int, fn func() error) error {
	for {
		err := f.change(fn)
		if !diskspace.IsFull(err) {
			return err
		}
		if f.reserve.Release(int64(bytes)) {
			continue
		}
		if u.urgent {
			select {
			case f.waiting <- struct{}{}:
			default:
			}
		}
		if time.Sleep(fullPause); u.table {
			return err
		}
	}
}

func (f *fileSystem) open(u use, fn func() (vfs.File, error)) (vfs.File, error) {
	opened := &file{fs: f, use: u}
	if err := f.write(u, 0, func() (err error) {
		opened.File, err = fn()
		return err
	}); err != nil {
		return nil, err
	}
	return opened, nil
}

func (f *fileSystem) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == rewriteCategory {
		if err := f.checkRewrite(); err != nil {
			return nil, err
		}
	}
	return f.open(useOf(name, c), func() (vfs.File, error) { return f.FS.Create(name, c) })
}

// ReuseForWrite makes a new file in place of an old log. The system may have cached the old one in
// large pages, and each small Commit would then make a whole one of them dirty.
func (f *fileSystem) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.Remove(old); err != nil {
		return nil, err
	}
	return f.Create(name, c)
}

func (f *fileSystem) OpenDir(name string) (vfs.File, error) {
	return f.open(use{}, func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

func (f *fileSystem) Rename(old, name string) error {
	return f.write(use{urgent: true}, 0, func() error { return f.FS.Rename(old, name) })
}

func (f *fileSystem) Remove(name string) error {
	return f.change(func() error { return f.FS.Remove(name) })
}

// Lock does nothing, because openDatabase has the lock already.
func (*fileSystem) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (f *fileSystem) Unwrap() vfs.FS { return f.FS }

// Infof, Errorf and Fatalf implement pebble.Logger. Errors that matter reach a caller of the Store.
func (*fileSystem) Infof(string, ...any)  {}
func (*fileSystem) Errorf(string, ...any) {}

// Fatalf must not return. It stops the database, and not the process.
func (f *fileSystem) Fatalf(format string, args ...any) {
	f.fail(fmt.Errorf("%w: %s", ErrStopped, fmt.Sprintf(format, args...)))
	select {}
}

// file is a file that is being written.
type file struct {
	vfs.File
	fs  *fileSystem
	use use
}

func (f *file) Write(b []byte) (written int, err error) {
	err = f.fs.write(f.use, len(b), func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}

func (f *file) Sync() error {
	if f.fs.noSync {
		return nil
	}
	return f.File.Sync()
}

func (f *file) SyncData() error {
	if f.fs.noSync {
		return nil
	}
	return f.File.SyncData()
}

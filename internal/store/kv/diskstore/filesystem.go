package diskstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// pebble ends the process if it cannot write its log or its manifest, in ways that recover cannot
// catch. So it never gets an error for these files:
//
//   - On a full disk the write takes space from the reserve, and then waits until there is some. It
//     also waits for a free descriptor. Meanwhile the caller of the Store gets the error.
//   - Any other error stops the database. From then on nothing reaches the disk, which stays as
//     after a crash, and all writes seem to succeed. So pebble can be closed in good order, while
//     the caller of the Store gets the error. See reopen.go for what follows.
//
// The write of a table may fail instead: pebble deletes what it has of it, and starts again.

// fullPause is the time between two attempts to write.
const fullPause = 100 * time.Millisecond

// fileSystem is the vfs.FS of one open database.
type fileSystem struct {
	vfs.FS
	reserve *diskspace.Reserve
	noSync  bool
	waiting chan error // gets the reason whenever a write that a Commit needs has to wait

	// failed is cancelled, with the cause, when pebble cannot go on.
	failed context.Context //nolint:containedctx // it is the state of the database
	fail   context.CancelCauseFunc

	crashed   atomic.Bool            // pebble has panicked or called Fatalf, and cannot be closed
	damaged   atomic.Bool            // a read has found damage
	rewriting atomic.Pointer[string] // the file of values that pebble last began to rewrite

	mu        sync.RWMutex // held for reading during each change of the disk
	abandoned bool
}

func newFileSystem(cfg *Config) *fileSystem {
	f := &fileSystem{
		FS: cmp.Or(cfg.FS, vfs.Default), reserve: cfg.Reserve, noSync: cfg.NoSync,
		waiting: make(chan error, 1),
	}
	f.failed, f.fail = context.WithCancelCause(context.Background())
	return f
}

// abandon stops all changes permanently, for a database that cannot be closed. Another one may then
// open the directory.
func (f *fileSystem) abandon() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.abandoned = true
}

// crash stops the database because pebble cannot go on.
func (f *fileSystem) crash(why any) {
	f.crashed.Store(true)
	f.fail(fmt.Errorf("%w: %v", ErrStopped, why))
}

// change calls fn, unless the database has stopped.
func (f *fileSystem) change(fn func() error) error {
	f.mu.RLock()
	if f.abandoned {
		f.mu.RUnlock()
		select {} // otherwise pebble would try to merge its tables for ever
	}
	defer f.mu.RUnlock()
	if f.failed.Err() != nil {
		return ErrStopped
	}
	return fn()
}

// use says what a file is for.
type use struct {
	table  bool // or a file of values
	values bool
	urgent bool // Commits wait for it
}

// valuesMagic ends each file of values.
const valuesMagic = "\xf0\x9f\xaa\xb3\xf0\x9f\xa6\x80"

// atTheEnd returns the use for the last write to a file, its sync and its close. pebble panics if
// one of these fails for a file of values, so they are treated like those of the log.
func (u use) atTheEnd() use {
	u.table = u.table && !u.values
	return u
}

// mayEndValues reports whether b may be the last bytes of a file of values.
func mayEndValues(b []byte) bool {
	return strings.HasSuffix(valuesMagic, string(b[max(0, len(b)-len(valuesMagic)):]))
}

func useOf(name string, category vfs.DiskWriteCategory) use {
	values := strings.HasSuffix(name, valuesSuffix)
	table := values || strings.HasSuffix(name, ".sst")
	return use{table, values, !table || strings.Contains(string(category), "flush")}
}

func lacksDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// write calls fn, which needs about so many bytes, until the disk has space for it and there is a
// descriptor.
func (f *fileSystem) write(u use, bytes int, fn func() error) error {
	for {
		err := f.change(fn)
		reason := err
		switch {
		case diskspace.IsFull(err) && f.reserve.Release(int64(bytes)):
			continue
		case diskspace.IsFull(err):
			reason = diskspace.ErrFull
		case !lacksDescriptors(err):
			return f.handle(u, err)
		}
		if u.urgent {
			select {
			case f.waiting <- reason:
			default:
			}
		}
		time.Sleep(fullPause)
		if u.table {
			return err
		}
	}
}

// handle returns what pebble may learn of the result of an operation that cannot be repeated.
func (f *fileSystem) handle(u use, err error) error {
	switch {
	case err == nil:
	case u.urgent || !u.table:
		f.fail(fmt.Errorf("%w: %w", ErrStopped, err))
	default:
		time.Sleep(fullPause) // pebble begins again at once
		return err
	}
	return nil
}

func (f *fileSystem) open(u use, fn func() (vfs.File, error)) (vfs.File, error) {
	opened := &file{fs: f, use: u}
	err := f.write(u, 0, func() error {
		onDisk, err := fn()
		if err == nil {
			opened.File = onDisk
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if opened.File == nil {
		opened.File = emptyFile()
	}
	return opened, nil
}

// emptyFile returns what stands for a file after the database has stopped.
func emptyFile() vfs.File {
	f, _ := vfs.NewMem().Create("empty", "") // it cannot fail
	return f
}

func (f *fileSystem) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == rewriteCategory {
		if err := f.checkRewrite(); err != nil {
			return nil, err
		}
	}
	return f.open(useOf(name, c), func() (vfs.File, error) {
		defer makePrivate(name)
		return f.FS.Create(name, c)
	})
}

// makePrivate closes a file to other users. pebble creates files with the mode that the umask
// allows.
func makePrivate(name string) {
	_ = os.Chmod(name, 0o600) // some file systems have no modes, and the directory is private too
}

// ReuseForWrite makes a new file in place of an old log. The system may have cached the old one in
// large pages, and each small Commit would then make a whole one of them dirty.
func (f *fileSystem) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	_ = f.Remove(old) // it has no errors
	return f.Create(name, c)
}

func (f *fileSystem) OpenDir(name string) (vfs.File, error) {
	return f.open(use{urgent: true}, func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

func (f *fileSystem) Rename(old, name string) error {
	return f.write(use{urgent: true}, 0, func() error { return f.FS.Rename(old, name) })
}

// Remove ignores errors. The file only takes space, and the next Open removes it.
func (f *fileSystem) Remove(name string) error {
	_ = f.change(func() error { return f.FS.Remove(name) })
	return nil
}

// Lock does nothing, because openDatabase has the lock already.
func (*fileSystem) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

func (f *fileSystem) Unwrap() vfs.FS { return f.FS }

// Infof, Errorf and Fatalf implement pebble.Logger. Errors that matter reach a caller of the Store.
func (*fileSystem) Infof(string, ...any)  {}
func (*fileSystem) Errorf(string, ...any) {}

// Fatalf must not return. It stops the database, and not the process.
func (f *fileSystem) Fatalf(format string, args ...any) {
	f.crash(fmt.Sprintf(format, args...))
	select {}
}

// file is a file that is being written.
type file struct {
	vfs.File
	fs  *fileSystem
	use use
}

func (f *file) Write(b []byte) (int, error) {
	u := f.use
	written := 0
	if mayEndValues(b) {
		u = u.atTheEnd()
	}
	err := f.fs.write(u, len(b), func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	if err != nil {
		return written, err
	}
	return len(b), nil
}

// sync is never repeated: after an error the system may have dropped the data, and then reports
// success.
func (f *file) sync(fn func() error) error {
	if f.fs.noSync {
		return nil
	}
	return f.fs.handle(f.use.atTheEnd(), f.fs.change(fn))
}

func (f *file) Sync() error { return f.sync(f.File.Sync) }

func (f *file) SyncData() error { return f.sync(f.File.SyncData) }

func (f *file) SyncTo(length int64) (fullSync bool, err error) {
	err = f.sync(func() (err error) {
		fullSync, err = f.File.SyncTo(length)
		return err
	})
	return fullSync, err
}

func (f *file) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	if err != nil && f.fs.handle(f.use, err) == nil {
		return emptyFile().Stat()
	}
	return info, err
}

func (f *file) Close() error { return f.fs.handle(f.use.atTheEnd(), f.File.Close()) }

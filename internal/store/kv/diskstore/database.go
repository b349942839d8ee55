package diskstore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

const damageAdvice = "restore a copy of the directory, or move it away to start with an empty one"

// The first byte of a key in pebble.
const (
	kindCommit = 'c' // followed by the number of the last Commit; see commits.go
	kindEntry  = 'e' // followed by the size of the Space's name, the name, 0 and the key
	kindFirst  = 'f' // written when the store is created
)

// maxSpaceName is the length up to which the name of a Space is stored unchanged.
const maxSpaceName = 1024

// spaceName returns the name under which a Space is stored. Of a long name, that is the start and a
// hash, which is longer than maxSpaceName and so differs from all short names.
func spaceName(space string) []byte {
	if len(space) <= maxSpaceName {
		return []byte(space)
	}
	hash := sha256.Sum256([]byte(space))
	return append([]byte(space[:maxSpaceName]), hash[:]...)
}

func spacePrefix(name []byte) []byte {
	return append(append(binary.AppendUvarint([]byte{kindEntry}, uint64(len(name))), name...), 0)
}

func entryKey(prefix, key []byte) []byte { return slices.Concat(prefix, key) }

// spaceEnd returns the least key after those with a prefix.
func spaceEnd(prefix []byte) []byte { return slices.Concat(prefix[:len(prefix)-1], []byte{1}) }

// database is a directory of pebble. Only one call that writes or closes may run at a time.
type database struct {
	dir     string
	fs      *fileSystem
	lock    io.Closer
	pebble  *pebble.DB
	commits *os.File // the file COMMITS
	last    uint64   // the number of the last Commit
	// unfinished gets the result of a call whose caller has ceased to wait; see run.
	unfinished chan error
	merged     chan struct{} // closed when the last reclaim has ended; nil before the first
	memTable   int64
	readOnly   error // why it was not opened for writing, or nil
	// openError is set if the database could not replace another one; see reopen.go. It then only
	// holds the lock.
	openError   error
	acceptsLoss bool // Config.AcceptLoss, until it has been opened for writing

	garbage    atomic.Int64 // the bytes that were deleted since the last reclaim
	tableBytes atomic.Int64 // the size of the tables, without the files of values
	room       atomic.Int64 // of the reserve, a moment ago
	reclaiming atomic.Bool
}

// bufferSize returns the size of the block cache, and the largest memtable: 4 MiB, or less with
// little memory. A start fills the cache, on top of all that the broker had in memory before.
func bufferSize() int64 { return int64(memory.Buffer(24<<20) / 6) }

// memTableSize returns how much pebble collects in memory. It keeps up to four logs of that size.
func memTableSize(disk diskspace.Usage) uint64 {
	size := bufferSize()
	if disk.Total != 0 {
		size = min(size, disk.Total/64)
	}
	return uint64(max(size, 256<<10))
}

func (d *database) options() *pebble.Options {
	o := &pebble.Options{
		FS: d.fs, Logger: d.fs, FormatMajorVersion: pebble.FormatValueSeparation,
		MemTableSize: uint64(d.memTable), CacheSize: bufferSize() + 2*d.memTable,
		MaxOpenFiles: 74, MaxManifestFileSize: d.memTable / 4,
		// Merging can take seconds, during which Commits must not stop.
		L0CompactionThreshold: 8, L0StopWritesThreshold: 200,
		EventListener: &pebble.EventListener{
			// By default damage ends the process. The call that has found it returns it.
			DataCorruption: func(pebble.DataCorruptionInfo) {},
			BlobFileRewriteBegin: func(info pebble.BlobFileRewriteInfo) {
				name := info.Input.DiskFileNum.String() + valuesSuffix
				d.fs.rewriting.Store(new(filepath.Join(d.dir, name)))
			},
		},
	}
	o.Levels[0].BlockSize = 8 << 10
	// Uncompressed, a backlog takes the space that the broker expects.
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings {
		return pebble.DBCompressionNone
	})
	for i := range o.TargetFileSizes {
		o.TargetFileSizes[i] = d.memTable
	}
	o.Experimental.FileCacheShards = 1
	// An entry is read once, so merging for readers is waste.
	o.Experimental.ReadSamplingMultiplier = -1
	o.Experimental.EnableColumnarBlocks = func() bool { return true }
	o.Experimental.ValueSeparationPolicy = d.valuePolicy
	return o
}

// newDatabase locks a directory.
func newDatabase(dir string, cfg *Config) (*database, error) {
	lock, err := vfs.Default.Lock(filepath.Join(dir, "LOCK"))
	if errors.As(err, new(*fs.PathError)) {
		return nil, err
	} else if err != nil {
		return nil, ErrLocked
	}
	makePrivate(filepath.Join(dir, "LOCK"))
	return lockedDatabase(dir, cfg, lock), nil
}

func lockedDatabase(dir string, cfg *Config, lock io.Closer) *database {
	d := &database{
		dir: dir, fs: newFileSystem(cfg), lock: lock, acceptsLoss: cfg.AcceptLoss,
		memTable: int64(memTableSize(cfg.Reserve.Usage())),
	}
	d.room.Store(cfg.Reserve.Room())
	return d
}

// createDatabase returns an empty database in a new directory beside the path of the store.
func createDatabase(cfg *Config) (*database, error) {
	dir, err := os.MkdirTemp(filepath.Dir(cfg.Path), filepath.Base(cfg.Path)+newSuffix)
	if err != nil {
		return nil, err
	}
	d, err := newDatabase(dir, cfg)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	err = d.run(context.Background(), func() (err error) {
		err = d.createFiles()
		if err == nil {
			d.pebble, err = pebble.Open(dir, d.options())
		}
		if err == nil {
			err = errors.Join(d.pebble.Set([]byte{kindFirst}, nil, pebble.NoSync),
				d.pebble.Set(commitKey(0), nil, pebble.Sync))
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, d.close(), os.RemoveAll(dir))
	}
	return d, nil
}

// openDatabase opens a directory. On a full disk the database can only be read.
func openDatabase(dir string, cfg *Config) (*database, error) {
	if err := checkFormat(dir); err != nil {
		return nil, err
	}
	d, err := newDatabase(dir, cfg)
	if err != nil {
		return nil, err
	}
	d.readOnly = d.checkRoomToOpen()
	if err := d.open(cfg); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// open verifies the files, and opens them for writing unless d is readOnly.
func (d *database) open(cfg *Config) error {
	err := d.run(context.Background(), func() (err error) {
		// Opening for writing deletes the files that the manifest does not name, even if it is
		// damaged.
		o := d.options()
		o.ReadOnly = true
		d.pebble, err = pebble.Open(d.dir, o)
		if err != nil {
			return asDamage(err)
		}
		if err := d.verify(cfg); err != nil || d.readOnly != nil {
			return err
		}
		err = d.pebble.Close()
		d.pebble = nil
		if err != nil {
			return err
		}
		d.pebble, err = pebble.Open(d.dir, d.options())
		if err != nil {
			return asDamage(err)
		}
		return d.resume(cfg.AcceptLoss)
	})
	if err == nil && d.readOnly == nil {
		d.acceptsLoss = false
	}
	return err
}

// checkRoomToOpen returns nil if pebble can write its logs to tables, as it does when it is opened.
func (d *database) checkRoomToOpen() error { return d.fs.reserve.Ensure(3 * d.memTable) }

// unusable returns why the database can be neither read nor written, or nil.
func (d *database) unusable() error { return cmp.Or(d.openError, context.Cause(d.fs.failed)) }

// asDamage marks an error of pebble as damage, unless the system has caused it.
func asDamage(err error) error {
	if err == nil || errors.Is(err, ErrDamaged) || errors.Is(err, ErrStopped) ||
		errors.As(err, new(syscall.Errno)) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fmt.Errorf("%w: %w; %s", ErrDamaged, err, damageAdvice)
}

// run calls fn, which writes with pebble, on another goroutine. It ceases to wait if a write has to
// wait, pebble has stopped, or ctx ends. The next call then waits for fn first.
func (d *database) run(ctx context.Context, fn func() error) error {
	select {
	case <-d.fs.waiting: //nolint:errcheck // it is from an earlier call
	default:
	}
	if d.unfinished != nil {
		err := d.await(ctx)
		if d.unfinished != nil {
			return err
		}
	}
	if err := context.Cause(d.fs.failed); err != nil {
		return err
	}
	done := make(chan error, 1)
	d.unfinished = done
	go func() {
		err := d.guard(fn)
		done <- cmp.Or(context.Cause(d.fs.failed), err) // after a stop, writes only seem to succeed
	}()
	return d.await(ctx)
}

func (d *database) await(ctx context.Context) error {
	select {
	case err := <-d.unfinished:
		d.unfinished = nil
		return err
	case reason := <-d.fs.waiting:
		return reason
	case <-d.fs.failed.Done():
		return context.Cause(d.fs.failed)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// guard calls fn, and stops the database if pebble panics.
func (d *database) guard(fn func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			d.fs.crash(r)
			err = context.Cause(d.fs.failed)
		}
	}()
	return fn()
}

// read calls fn for the entries of a Space from a key on, until fn returns false.
func (d *database) read(space, from []byte, fn func(key, value []byte) bool) error {
	if err := d.unusable(); err != nil {
		return err
	}
	prefix := spacePrefix(space)
	err := each(d.pebble, entryKey(prefix, from), spaceEnd(prefix), func(it *pebble.Iterator) bool {
		value, err := it.ValueAndErr() // the iterator keeps the error
		return err == nil && fn(it.Key()[len(prefix):], value)
	})
	if errors.Is(err, ErrDamaged) {
		d.fs.damaged.Store(true)
	}
	return err
}

// each calls fn for the keys from one up to another, until fn returns false.
func each(db *pebble.DB, from, end []byte, fn func(it *pebble.Iterator) bool) (err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: end})
	if err != nil {
		return err
	}
	defer func() {
		r := recover() // see values.go
		err = asDamage(it.Close())
		if r != nil {
			err = asDamage(fmt.Errorf("a value cannot be read: %v", r))
		}
	}()
	for ok := it.First(); ok && fn(it); {
		ok = it.Next()
	}
	return nil
}

// close closes the database, and unlocks its directory.
func (d *database) close() error {
	_, err := d.closeFiles()
	return errors.Join(err, d.lock.Close())
}

// closeFiles closes pebble. If a write has to wait, it stops the database first: the Commits that
// have returned are on the disk. It abandons a database that cannot be closed even so.
func (d *database) closeFiles() (abandoned bool, err error) {
	err = d.run(context.Background(), d.closePebble)
	if d.unfinished == nil && d.fs.failed.Err() == nil {
		return false, err
	}
	d.fs.fail(ErrClosed)
	if !d.fs.crashed.Load() {
		closed := make(chan struct{})
		unfinished := d.unfinished
		go func() {
			defer close(closed)
			if unfinished != nil {
				<-unfinished //nolint:errcheck // its caller has got an error already
			}
			_ = d.guard(d.closePebble) // it writes nothing
		}()
		select {
		case <-closed:
			return false, nil
		case <-time.After(closeTimeout):
		}
	}
	d.fs.abandon()
	return true, nil
}

// closePebble may be called again.
func (d *database) closePebble() (err error) {
	if d.merged != nil {
		<-d.merged
	}
	db, commits := d.pebble, d.commits
	d.pebble, d.commits = nil, nil
	if db != nil {
		err = db.Close()
	}
	if commits != nil {
		err = errors.Join(err, commits.Close())
	}
	return err
}

// Package boltfile reads and writes the files of bbolt in which earlier releases kept a store.
// Package diskstore converts such a file, and works with it until that is allowed and the disk has
// room for the copy.
//
// Between them, the releases have two formats. The store of a single broker has a sum for each
// Space (sums.go). The backlog of a node has a checksum at the end of each value.
package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// The errors that storage/disk exports.
var (
	ErrDamaged = errors.New("the file is damaged")
	ErrLocked  = errors.New("locked by another process")
)

// Op is shoal.Op.
type Op struct {
	Space      string
	Key, Value []byte
}

// Options say how a file is opened.
type Options struct {
	Backlog            bool // the format of a node's backlog
	NoSync, AcceptLoss bool
}

// File is an open and locked file. Only one Commit may run at a time.
type File struct {
	db      *bbolt.DB
	backlog bool
	failed  atomic.Pointer[error] // see guard
}

// Open opens a file, and verifies all of it unless it is a backlog. It creates a missing backlog.
func Open(path string, o Options) (*File, error) {
	if err := checkSize(path); err != nil {
		return nil, err
	}
	f := &File{backlog: o.Backlog}
	before, _ := os.Stat(path)
	err := f.guard(func() (err error) {
		f.db, err = bbolt.Open(path, 0o600, &bbolt.Options{
			Timeout: time.Nanosecond, NoSync: o.NoSync, FreelistType: bbolt.FreelistArrayType,
		})
		return err
	})
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return nil, ErrLocked
	case errors.As(err, new(*fs.PathError)), errors.Is(err, ErrDamaged):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if after, _ := os.Stat(path); before != nil && !os.SameFile(before, after) {
		err = ErrLocked // another process has just converted it
	} else if !o.Backlog {
		err = f.guard(func() error { return verify(f.db, path, o.AcceptLoss) })
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// guard calls fn, which uses bbolt, and returns a panic as damage. bbolt panics if a page is
// damaged, and causes a memory fault if the file was truncated. It may not have released its locks
// then, so all later calls return the same error.
func (f *File) guard(fn func() error) (err error) {
	if failed := f.failed.Load(); failed != nil {
		return *failed
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // this applies only to this goroutine
	defer func() {
		if r := recover(); r != nil {
			damage := fmt.Errorf("%w: %v", ErrDamaged, r)
			f.failed.Store(&damage)
			err = damage
		}
	}()
	return fn()
}

// Close closes the file. After a panic of bbolt, only the end of the process does.
func (f *File) Close() error {
	if f.failed.Load() != nil {
		return nil
	}
	return f.guard(f.db.Close)
}

// Size returns how many bytes of the file are in use, and how many can be used again.
func (f *File) Size() (used, free int64, err error) {
	err = f.guard(func() error {
		stats := f.db.Stats()
		free = int64(stats.FreePageN+stats.PendingPageN) * int64(f.db.Info().PageSize)
		return f.db.View(func(tx *bbolt.Tx) error {
			used = tx.Size() - free
			return nil
		})
	})
	return used, free, err
}

// Commit applies operations in one transaction.
func (f *File) Commit(ops []Op) error {
	return f.guard(func() error {
		return f.db.Update(func(tx *bbolt.Tx) error {
			for i := range ops {
				if err := f.apply(tx, &ops[i]); err != nil {
					return fmt.Errorf("space %q: %w", ops[i].Space, err)
				}
			}
			return nil
		})
	})
}

func (f *File) apply(tx *bbolt.Tx, op *Op) (err error) {
	name := SpaceName(op.Space)
	bucket := tx.Bucket(name)
	if bucket == nil && op.Value == nil {
		return nil
	}
	if !f.backlog && (bucket == nil || op.Key == nil) {
		if err := addSpace(tx, name, op.Key != nil); err != nil {
			return err
		}
	}
	if bucket == nil {
		bucket, err = tx.CreateBucket(name)
		if err != nil {
			return err
		}
	}
	if f.backlog || op.Space == "bodies" || strings.HasPrefix(op.Space, "session/") {
		bucket.FillPercent = 1 // the keys of a queue ascend
	}
	switch {
	case op.Key == nil:
		return tx.DeleteBucket(name)
	case f.backlog && op.Value == nil:
		return bucket.Delete(op.Key)
	case f.backlog:
		return bucket.Put(op.Key, WithChecksum(op.Key, op.Value))
	case op.Value == nil:
		return remove(bucket, op.Key)
	}
	return put(bucket, op.Key, op.Value)
}

// WithChecksum returns a value as a backlog has it.
func WithChecksum(key, value []byte) []byte {
	b := append(make([]byte, 0, len(value)+crc32.Size), value...)
	return binary.BigEndian.AppendUint32(b, checksum(key, value))
}

func checksum(key, value []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	return crc32.Update(crc32.Checksum(key, table), table, value)
}

// Read calls fn for the entries of the Space with a SpaceName, from a key on, until fn returns
// false. fn must not keep its arguments, or call f.
func (f *File) Read(space, from []byte, fn func(key, value []byte) bool) error {
	var damage error
	checked := func(key, value []byte) bool {
		n := len(value) - crc32.Size
		if n < 0 || binary.BigEndian.Uint32(value[n:]) != checksum(key, value[:n]) {
			damage = fmt.Errorf("%w: the record %.40x has a wrong checksum", ErrDamaged, key)
			return false
		}
		return fn(key, value[:n])
	}
	if !f.backlog {
		checked = fn
	}
	return errors.Join(f.guard(func() error {
		return f.db.View(func(tx *bbolt.Tx) error {
			if bucket := tx.Bucket(space); bucket != nil {
				return walk(bucket, from, checked)
			}
			return nil
		})
	}), damage)
}

// NextSpace returns the first SpaceName after another one, or nil. It begins with nil.
func (f *File) NextSpace(after []byte) (next []byte, err error) {
	err = f.guard(func() error {
		return f.db.View(func(tx *bbolt.Tx) error {
			c := tx.Cursor()
			name, _ := c.Seek(append(bytes.Clone(after), 0))
			if bytes.Equal(name, formatBucket) {
				name, _ = c.Next()
			}
			next = bytes.Clone(name)
			return nil
		})
	})
	return next, err
}

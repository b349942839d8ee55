package boltfile

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// openFile opens and locks an existing file. It does not wait for the lock.
func openFile(path string) (db *bbolt.DB, err error) {
	before, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if before.Size() == 0 { // bbolt would treat the file as a new one
		return nil, fmt.Errorf("%w: it is empty, which a store never is; %s", diskstore.ErrDamaged,
			advice)
	}
	err = guard(func() (err error) {
		db, err = bbolt.Open(path, 0, &bbolt.Options{
			Timeout: time.Nanosecond,
			OpenFile: func(name string, flag int, mode os.FileMode) (*os.File, error) {
				return os.OpenFile(name, flag&^os.O_CREATE, mode)
			},
		})
		return err
	})
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return nil, diskstore.ErrLocked
	case errors.As(err, new(*fs.PathError)), errors.Is(err, diskstore.ErrDamaged):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("%w: %w; %s", diskstore.ErrDamaged, err, advice)
	}
	if after, _ := os.Stat(path); !os.SameFile(before, after) { // another process has converted it
		return nil, errors.Join(diskstore.ErrLocked, db.Close())
	}
	return db, nil
}

// guard calls fn, which uses bbolt, and returns a panic as damage. bbolt panics if a page is
// damaged, and causes a memory fault if the file was truncated.
func guard(fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // this applies only to this goroutine
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v; %s", diskstore.ErrDamaged, r, advice)
		}
	}()
	return fn()
}

// The file has a bucket for each Space, with an entry for each key. bbolt refuses keys of more than
// 32,768 bytes, so the first 32,000 bytes of a longer key are the name of a nested bucket. That
// bucket has the rest of the key after one additional byte, and so on.

// walk calls fn for the entries of a Space, in the order of their keys.
func walk(space *bbolt.Bucket, fn func(key, value []byte) error) error {
	var last []byte
	return walkBelow(space, nil, func(key, value []byte) error {
		// Without this check, the walk through a damaged file might never end.
		if bytes.Compare(key, last) <= 0 {
			return fmt.Errorf("%w: keys are not in order; %s", diskstore.ErrDamaged, advice)
		}
		last = key
		return fn(key, value)
	})
}

// walkBelow is walk for a nested bucket with the rests of the keys that start with prefix.
func walkBelow(bucket *bbolt.Bucket, prefix []byte, fn func(key, value []byte) error) error {
	return bucket.ForEach(func(key, value []byte) error {
		whole := key
		if len(prefix) > 0 {
			whole = slices.Concat(prefix, key[1:])
		}
		if value != nil {
			return fn(whole, value)
		}
		inner := bucket.Bucket(key)
		if inner == nil {
			return fmt.Errorf("%w: an entry is neither value nor bucket; %s", diskstore.ErrDamaged,
				advice)
		}
		return walkBelow(inner, whole, fn)
	})
}

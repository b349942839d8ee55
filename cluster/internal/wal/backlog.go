package wal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/boltfile"
)

const (
	backlogFile = "backlog.db"
	// newBacklog follows that name while a new or smaller file is being made.
	newBacklog = ".new"
	// badBacklogFile exists if the backlog was found to be damaged. Its text says how.
	badBacklogFile = "backlog.damaged"
	shrinkRetry    = time.Minute
)

// Backlog is a shoal.Storage for the queues that the state machine does not keep in memory. It is a
// file of bbolt with a bucket for each Space, and is created by the first Commit that stores
// something. A Commit is atomic. Each value has a checksum, which is verified when it is read, so
// that opening takes no longer for a larger file. The function of a Scan must not call the Backlog.
type Backlog struct {
	path   string
	disk   faults.Disk
	health *Health

	// turn has an element during Commit and Close, and guards nextShrink.
	turn       chan struct{}
	nextShrink time.Time

	mu     sync.Mutex
	db     *bbolt.DB // nil while there is no file
	failed error     // set after Close, and when the file is damaged
	locked bool      // bbolt has panicked, and may never release its locks
}

func backlogOptions() *bbolt.Options { return &bbolt.Options{Timeout: lockTimeout} }

func openBacklog(dir string, disk faults.Disk) (*Backlog, error) {
	b := &Backlog{path: filepath.Join(dir, backlogFile), disk: disk, turn: make(chan struct{}, 1)}
	if what, err := os.ReadFile(filepath.Join(dir, badBacklogFile)); err == nil {
		return nil, &damageError{b.path, string(what)}
	}
	found, _ := os.ReadDir(dir) // what is left only takes space
	for _, f := range found {
		if left, _ := filepath.Match(backlogFile+newBacklog+"*", f.Name()); left {
			_ = os.Remove(filepath.Join(dir, f.Name()))
		}
	}
	if _, err := os.Stat(b.path); errors.Is(err, os.ErrNotExist) {
		return b, nil
	}
	damage, err := boltfile.Guard(func() (err error) {
		b.db, err = bbolt.Open(b.path, 0o600, backlogOptions())
		return err
	})
	var system *os.PathError
	if errors.As(err, &system) || errors.Is(err, berrors.ErrTimeout) {
		return nil, err
	}
	if damage = errors.Join(damage, err); damage != nil {
		return nil, &damageError{b.path, damage.Error()}
	}
	return b, nil
}

// use calls fn with the database, which is nil while there is no file.
func (b *Backlog) use(fn func(db *bbolt.DB) error) error {
	for {
		b.mu.Lock()
		db, failed := b.db, b.failed
		b.mu.Unlock()
		if failed != nil {
			return failed
		}
		damage, err := boltfile.Guard(func() error { return fn(db) })
		if damage != nil {
			b.mu.Lock()
			b.locked = true
			b.mu.Unlock()
			b.MarkDamaged(damage)
			return damage
		}
		if !errors.Is(err, berrors.ErrDatabaseNotOpen) { // otherwise it was just replaced or closed
			return err
		}
	}
}

// MarkDamaged records that the file lacks what the state machine needs. The disk counts as faulty
// from now on, and the next Open treats the node's data as damaged. After Close it does nothing.
func (b *Backlog) MarkDamaged(what error) {
	damage := &damageError{b.path, what.Error()}
	b.mu.Lock()
	first := b.failed == nil
	if first {
		b.failed = damage
	}
	b.mu.Unlock()
	if !first {
		return
	}
	// If the mark cannot be written, the next start finds the damage again.
	_ = writeDurably(filepath.Join(filepath.Dir(b.path), badBacklogFile), []byte(what.Error()))
	_ = b.health.track(0, func() error {
		return fmt.Errorf("%w; restart this node, so that it copies everything again", damage)
	})
}

// Damage returns what MarkDamaged has recorded, or nil.
func (b *Backlog) Damage() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if asDamage(b.failed) == nil {
		return nil
	}
	return b.failed
}

func recordSum(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli()), castagnoli(), value)
}

// withSum returns a value as the file has it.
func withSum(key, value []byte) []byte {
	b := append(make([]byte, 0, len(value)+crc32.Size), value...)
	return binary.BigEndian.AppendUint32(b, recordSum(key, value))
}

// Scan implements shoal.Storage.
func (b *Backlog) Scan(_ context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	return b.use(func(db *bbolt.DB) error {
		if db == nil {
			return nil
		}
		return db.View(func(tx *bbolt.Tx) error {
			bucket := tx.Bucket([]byte(space))
			if bucket == nil {
				return nil
			}
			c := bucket.Cursor()
			for key, value := c.Seek(from); key != nil; key, value = c.Next() {
				n := len(value) - crc32.Size
				if n < 0 || binary.BigEndian.Uint32(value[n:]) != recordSum(key, value[:n]) {
					err := fmt.Errorf("the record %.40x in %q has a wrong checksum", key, space)
					b.MarkDamaged(err)
					return err
				}
				if err := fn(key, value[:n:n]); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// Commit implements shoal.Storage.
func (b *Backlog) Commit(ctx context.Context, ops []shoal.Op) error {
	size := 0
	for i := range ops {
		size += len(ops[i].Value)
	}
	b.mu.Lock()
	nothing := b.db == nil && size == 0
	b.mu.Unlock()
	if nothing {
		return nil
	}
	if _, err := b.disk.Write(size); err != nil {
		return err
	}
	if err := b.disk.Sync(); err != nil {
		return err
	}
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return b.use(func(db *bbolt.DB) (err error) {
		if db == nil {
			if db, err = b.create(); err != nil {
				return err
			}
		}
		err = boltfile.Update(db, func(tx *bbolt.Tx) error { return applyOps(tx, ops) })
		if err != nil {
			return err
		}
		return b.shrink(db)
	})
}

func applyOps(tx *bbolt.Tx, ops []shoal.Op) (err error) {
	buckets := make(map[string]*bbolt.Bucket)
	for _, op := range ops {
		bucket := buckets[op.Space]
		if bucket == nil {
			if bucket, err = tx.CreateBucketIfNotExists([]byte(op.Space)); err != nil {
				return err
			}
			bucket.FillPercent, buckets[op.Space] = 1, bucket // the keys of a queue ascend
		}
		switch {
		case op.Key == nil:
			delete(buckets, op.Space)
			err = tx.DeleteBucket([]byte(op.Space))
		case op.Value == nil:
			err = bucket.Delete(op.Key)
		default:
			err = bucket.Put(op.Key, withSum(op.Key, op.Value))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// create makes the file under another name first, so that a crash leaves no part of one. The caller
// has the turn.
func (b *Backlog) create() (*bbolt.DB, error) {
	temp := b.path + newBacklog
	db, err := bbolt.Open(temp, 0o600, backlogOptions())
	if err == nil {
		err = db.Close()
	}
	if err == nil {
		err = os.Rename(temp, b.path)
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(temp))
	}
	if err := syncDir(filepath.Dir(b.path)); err != nil {
		return nil, err
	}
	if db, err = bbolt.Open(b.path, 0o600, backlogOptions()); err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.db = db
	return db, nil
}

// shrink replaces the file by a smaller one if it is mostly empty. The caller has the turn.
func (b *Backlog) shrink(db *bbolt.DB) error {
	if is, _ := boltfile.IsMostlyEmpty(db); !is || time.Now().Before(b.nextShrink) {
		return nil
	}
	small, dir, err := boltfile.Shrink(db, b.path, newBacklog, backlogOptions())
	if err != nil {
		b.nextShrink = time.Now().Add(shrinkRetry)
		return nil //nolint:nilerr // the old file still works
	}
	b.mu.Lock()
	b.db = small
	b.mu.Unlock()
	_ = db.Close() // waits for readers; the file is deleted
	if err = syncDir(dir); err != nil {
		b.MarkDamaged(err) // later Commits might be lost with the name
	}
	return err
}

// Close implements shoal.Storage.
func (b *Backlog) Close() error {
	b.turn <- struct{}{}
	defer func() { <-b.turn }()
	b.mu.Lock()
	db, locked := b.db, b.locked
	b.db, b.failed = nil, shoal.ErrStorageClosed
	b.mu.Unlock()
	if db == nil || locked {
		return nil
	}
	return errors.Join(boltfile.Guard(db.Close))
}

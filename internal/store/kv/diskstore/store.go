package diskstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// Op is shoal.Op.
type Op struct {
	Space      string
	Key, Value []byte
}

// The errors of a Store, besides those of the system and diskspace.ErrFull.
var (
	ErrDamaged     = errors.New("the file is damaged")
	ErrLocked      = errors.New("locked by another process")
	ErrNewerFormat = errors.New("written by a newer version")
	ErrStopped     = errors.New("the store has stopped")
	ErrClosed      = errors.New("the store is closed")
)

// Config is the configuration of a Store.
type Config struct {
	Path string
	// Backlog is set for the backlog of a node. Open reads none of its entries, and a missing
	// backlog is created only with its first value.
	Backlog            bool
	NoSync, AcceptLoss bool
	Reserve            *diskspace.Reserve
	// FS is the file system of pebble, for tests. nil means that of the operating system.
	FS vfs.FS
}

// Store is an open store. All methods may be called concurrently.
type Store struct {
	cfg  Config
	stop context.CancelFunc
	wg   sync.WaitGroup

	// turn has an element while somebody writes. It is a channel, so that waiting for it can end
	// with a context.
	turn chan struct{}

	// mu is held for reading while the disk is read. Changing the fields below also needs the turn.
	mu     sync.RWMutex
	db     *database // nil while a backlog is missing
	failed error     // ErrClosed, or why there is no database

	abandoned int // the number of databases that could not be closed; guarded by the turn
}

// Handle is a [Store] as other packages hold it. A package that can reach the type Store compiles
// the generic types of pebble again, which takes seconds, even after each edit of an embedder.
type Handle interface {
	Commit(ctx context.Context, ops []Op) error
	Scan(ctx context.Context, space string, from []byte, fn func(key, value []byte) error) error
	Room() int64
	Discard() error
	Close() error
}

// Open opens and locks a store, or creates it. It does not wait for the lock. It must not be
// inlined, or its callers would reach the type Store.
//
//go:noinline
func Open(cfg Config) (Handle, error) {
	s, err := openStore(cfg)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func openStore(cfg Config) (*Store, error) {
	s := &Store{cfg: cfg, turn: make(chan struct{}, 1)}
	s.cfg.Path = Resolve(cfg.Path)
	err := s.open()
	if errors.Is(err, errMissing) {
		err = nil
		if !cfg.Backlog {
			err = s.create()
		}
	}
	if err != nil {
		return nil, err
	}
	removeUnfinished(s.cfg.Path)
	if s.db != nil {
		cfg.Reserve.Restore()
	}
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.wg.Go(func() { s.maintain(ctx) })
	return s, nil
}

var errMissing = errors.New("there is no store")

// open opens what is at the path.
func (s *Store) open() (err error) {
	if _, err := os.Stat(s.cfg.Path); errors.Is(err, fs.ErrNotExist) {
		return errMissing
	}
	s.db, err = openDatabase(s.cfg.Path, &s.cfg)
	return err
}

// maintain gives space back, restores the reserve and replaces a database that cannot write, until
// ctx ends.
func (s *Store) maintain(ctx context.Context) {
	for pause := time.Duration(0); s.sleep(ctx, pause); pause = time.Second {
		s.mu.RLock()
		db := s.db
		s.mu.RUnlock()
		if db == nil {
			continue
		}
		s.cfg.Reserve.Restore()
		switch {
		case db.needsReopen():
			s.reopen()
		case db.unusable() == nil && db.readOnly == nil:
			db.reclaim(ctx)
		}
	}
}

// sleep waits for d, or only a moment if the database stops. It returns false if ctx has ended.
func (s *Store) sleep(ctx context.Context, d time.Duration) bool {
	var stopped <-chan struct{}
	s.mu.RLock()
	if s.db != nil && s.db.openError == nil {
		stopped = s.db.fs.failed.Done()
	}
	s.mu.RUnlock()
	select {
	case <-time.After(d):
	case <-stopped:
		syncx.Sleep(ctx, fullPause)
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (s *Store) takeTurn(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case s.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Store) endTurn() { <-s.turn }

// Commit applies valid operations atomically, and returns when they are durable. After an error
// they may be applied nevertheless.
func (s *Store) Commit(ctx context.Context, ops []Op) error {
	if err := s.takeTurn(ctx); err != nil {
		return err
	}
	defer s.endTurn()
	if s.failed != nil {
		return s.failed
	}
	if s.db == nil {
		if valueBytes(ops) == 0 {
			return nil
		}
		if err := s.create(); err != nil {
			return err
		}
	}
	return withAdvice(s.db.commit(ctx, ops))
}

func valueBytes(ops []Op) (sum int64) {
	for i := range ops {
		sum += int64(len(ops[i].Value))
	}
	return sum
}

// A Scan reads in batches, which end with the entry that reaches one of these limits.
const (
	batchEntries = 1024
	batchBytes   = 1 << 20
)

// batchBuffers has the memory of batches, since growing it costs as much as reading into it.
var batchBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Scan is that of shoal.Storage. It holds no lock while it calls fn. Entries that are written or
// deleted meanwhile may be passed or not. It waits while the store is being opened again, or has no
// free descriptor.
func (s *Store) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	buffer := batchBuffers.Get().(*[]byte)
	data := *buffer
	defer func() {
		*buffer = data
		if cap(data) <= 2*batchBytes {
			batchBuffers.Put(buffer)
		}
	}()
	var ends []int // of each key and each value in data
	// The batches start small, since fn may want only one entry.
	for limit, more := 1, true; more; limit = min(8*limit, batchEntries) {
		readBatch := func() error {
			data = data[:0]
			ends = append(ends[:0], 0)
			more = false
			return s.read(space, from, func(key, value []byte) bool {
				data = append(append(data, key...), value...)
				ends = append(ends, len(data)-len(value), len(data))
				more = len(ends) > 2*limit || len(data) >= batchBytes
				return !more
			})
		}
		err := readBatch()
		for (errors.Is(err, ErrStopped) || lacksDescriptors(err)) && syncx.Sleep(ctx, fullPause) {
			err = readBatch()
		}
		if err != nil {
			return fmt.Errorf("space %q: %w", space, err)
		}
		part := func(i int) []byte { return data[ends[i]:ends[i+1]:ends[i+1]] }
		if more { // fn may change what it gets
			from = append(bytes.Clone(part(len(ends)-3)), 0)
		}
		for i := 0; i+1 < len(ends); i += 2 {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := fn(part(i), part(i+1)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) read(space string, from []byte, fn func(key, value []byte) bool) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.db != nil {
		return s.db.read(spaceName(space), from, fn)
	}
	return s.failed
}

// Room returns by how many bytes the store may grow before it uses the reserve.
func (s *Store) Room() int64 {
	room := s.cfg.Reserve.Room()
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.db != nil {
		return room - s.db.mergeBytes()
	}
	return room
}

// Discard deletes the store with all its entries, which needs no free space. The next value
// creates a new one.
func (s *Store) Discard() error {
	s.stop()
	s.wg.Wait()
	s.turn <- struct{}{}
	defer s.endTurn()
	if s.failed != nil {
		return s.failed
	}
	_ = s.release(nil) // nothing of it is needed
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.wg.Go(func() { s.maintain(ctx) })
	// After a crash, Open must not find a part of it.
	gone := s.cfg.Path + newSuffix + "0"
	if err := os.Rename(s.cfg.Path, gone); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.failed = err
		return err
	}
	return os.RemoveAll(gone)
}

// Close waits for calls in progress, and may be called more than once. It must not be called
// during Discard.
func (s *Store) Close() error {
	s.stop()
	s.wg.Wait()
	s.turn <- struct{}{}
	defer s.endTurn()
	return s.release(ErrClosed)
}

// release closes the files. The caller has the turn, and maintain has ended.
func (s *Store) release(failed error) error {
	s.mu.Lock()
	db := s.db
	s.db = nil
	s.failed = failed
	s.mu.Unlock()
	if db == nil {
		return nil
	}
	return db.close()
}

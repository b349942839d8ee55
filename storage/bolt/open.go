package bolt

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/shoalmq/shoal"
)

// ErrLocked matches the error of [Store.Open] if another process, or another Store, has opened
// the file.
var ErrLocked = errors.New("locked by another process")

// Option is an option of [Open].
type Option func(*options)

type options struct {
	lockTimeout time.Duration
	noSync      bool
	acceptLoss  bool
}

func defaults() options { return options{lockTimeout: 5 * time.Second} }

func (o *options) forBolt() *bbolt.Options {
	return &bbolt.Options{
		Timeout: time.Nanosecond, // try once
		// Each Commit writes the numbers of all free pages in order. The other type sorts them for
		// that, which takes most of the time in a large store.
		FreelistType: bbolt.FreelistArrayType,
		NoSync:       o.noSync,
	}
}

// WithLockTimeout sets how long [Store.Open] waits if another process has locked the file. The
// default is 5 seconds. With zero or less, Open tries only once.
func WithLockTimeout(d time.Duration) Option { return func(o *options) { o.lockTimeout = d } }

// WithNoSync does not call fsync after each Commit. The file survives the end of the process,
// but a crash of the machine may destroy it. Use it only for tests.
func WithNoSync() Option { return func(o *options) { o.noSync = true } }

// WithAcceptLoss opens a file even if data is missing, such as the last Commit. Make a copy of
// the file first, and remove the option after the file has been opened once.
func WithAcceptLoss() Option { return func(o *options) { o.acceptLoss = true } }

// lockRetry is the pause between attempts to lock the file.
const lockRetry = 20 * time.Millisecond

// Open implements shoal.Opener. It creates the file and its directories if necessary, readable
// only for the current user. Then it locks the file and reads all of it. It can be called once.
func (s *Store) Open(ctx context.Context) error {
	if err := s.takeTurn(ctx); err != nil {
		return s.wrap("open", err)
	}
	defer s.endTurn()
	switch _, err := s.use(); {
	case err == nil:
		return s.wrap("open", errors.New("already open"))
	case !errors.Is(err, ErrNotOpen):
		return s.wrap("open", err)
	}
	if err := os.MkdirAll(filepath.Dir(s.path), 0o700); err != nil {
		return s.wrap("open", err)
	}
	exists, err := checkSize(s.path)
	if err == nil && !exists {
		err = create(s.path, s.options.noSync)
	}
	if err != nil {
		return s.wrap("open", err)
	}
	db, err := s.lock(ctx)
	if err != nil {
		return s.wrap("open", err)
	}
	removeUnfinished(s.path)
	if err := s.check(db); err != nil {
		if s.hasFailed() == nil {
			err = errors.Join(err, db.Close())
		}
		return s.wrap("open", err)
	}
	s.mu.Lock()
	s.db = db
	s.mu.Unlock()
	return nil
}

// check reads the whole file and verifies it. It also converts a file with an older format.
func (s *Store) check(db *bbolt.DB) error {
	return s.guard(func() error {
		if err := checkPages(db, s.path); err != nil && !s.options.acceptLoss {
			return err
		}
		have := 0
		err := db.View(func(tx *bbolt.Tx) (err error) {
			switch have, err = version(tx); {
			case err != nil:
				return err
			case have > format:
				return fmt.Errorf("%w: the file has format %d, and this program knows %d; use the program that wrote it", ErrNewerFormat, have, format)
			case have == 1 || s.options.acceptLoss:
				return nil
			}
			readAhead(s.path, tx.Size())
			return checkSums(tx)
		})
		if err != nil || have != 1 && !s.options.acceptLoss {
			return err
		}
		return db.Update(makeSums)
	})
}

// readAhead brings the first size bytes of a file into the cache of the operating system. bbolt
// reads its pages one by one and out of order, which takes five times as long from a disk.
func readAhead(path string, size int64) {
	if f, err := os.Open(path); err == nil { // the caller finds all errors itself
		_, _ = io.CopyN(io.Discard, bufio.NewReaderSize(f, 1<<20), size)
		_ = f.Close()
	}
}

// lock opens the file. While another process has locked it, lock retries until the lock timeout
// ends.
func (s *Store) lock(ctx context.Context) (*bbolt.DB, error) {
	giveUp := time.NewTimer(s.options.lockTimeout)
	defer giveUp.Stop()
	for {
		var db *bbolt.DB
		err := s.guard(func() (err error) {
			db, err = bbolt.Open(s.path, 0o600, s.options.forBolt())
			return err
		})
		if !errors.Is(err, berrors.ErrTimeout) {
			return db, err
		}
		select {
		case <-time.After(lockRetry):
		case <-giveUp.C:
			return nil, fmt.Errorf("%w, waited %v", ErrLocked, max(s.options.lockTimeout, 0))
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", ErrLocked, ctx.Err())
		}
	}
}

// syncDir makes the name of a new file durable. Windows does not need this.
func syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// Close implements shoal.Storage. It waits for calls in progress, and may be called more than
// once.
func (s *Store) Close() error {
	s.turn <- struct{}{}
	defer s.endTurn()
	s.mu.Lock()
	db, failed := s.db, s.failed
	s.db, s.closed = nil, true
	s.mu.Unlock()
	if db == nil || failed != nil {
		// After a failure, closing the database could block for ever. Its file is closed when the
		// process ends.
		return nil
	}
	return s.wrap("close", s.guard(db.Close))
}

var _ interface {
	shoal.Storage
	shoal.Opener
} = (*Store)(nil)

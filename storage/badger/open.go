package badger

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/shoalmq/shoal"
)

// Open implements shoal.Opener. It creates the directory if necessary, readable only for the
// current user. Then it locks the directory and checks its files. It can be called once.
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
	err := s.open(ctx)
	if err != nil {
		err = errors.Join(err, s.release())
	}
	return s.wrap("open", err)
}

func (s *Store) open(ctx context.Context) error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	// badger creates files with the mode that the umask allows, so only the directory protects
	// them.
	_ = os.Chmod(s.dir, 0o700) // it may be a volume of another owner
	if err := s.lockDir(ctx); err != nil {
		return err
	}
	if err := checkFormat(s.lock); err != nil {
		return err
	}
	sp := newSpace(s.dir, &s.options)
	s.space.Store(sp)
	opt := s.options.badger(s.dir, sp)
	unchecked, err := checkFiles(s.dir, opt)
	if err != nil {
		return err
	}
	if err := s.checkSpace(nil); err != nil {
		return err
	}
	var db *badger.DB
	err = s.guard(func() (err error) {
		err = flushLargeLogs(opt)
		if err == nil {
			db, err = badger.Open(opt)
		}
		if err != nil {
			db = nil // it may return an incomplete DB
			return fmt.Errorf("%w: %w; %s", ErrDamaged, err, advice)
		}
		return s.recover(db)
	})
	if err != nil {
		if db != nil && s.hasFailed() == nil {
			err = errors.Join(err, db.Close())
		}
		return err
	}
	s.mu.Lock()
	s.db = db
	s.mu.Unlock()
	sp.restoreBallast()
	s.pages.advise(s.dir)
	s.startGC(db, unchecked)
	return nil
}

// flushLargeLogs turns the logs into tables if one may be from a larger table in memory, since
// badger would end the process when it read that. A log has twice the size of its table, until a
// start cuts off its unused end. Small entries need up to three times their size in memory.
func flushLargeLogs(opt badger.Options) error {
	logs, err := filepath.Glob(filepath.Join(opt.Dir, "*.mem"))
	if err != nil || !slices.ContainsFunc(logs, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && info.Size() != 2*opt.MemTableSize && info.Size() > opt.MemTableSize/3
	}) {
		return err
	}
	db, err := badger.Open(opt.WithMemTableSize(formerMemTableSize))
	if err != nil {
		return err
	}
	return db.Close()
}

// lockDir opens the file FORMAT and locks it. It retries until the lock timeout ends.
func (s *Store) lockDir(ctx context.Context) (err error) {
	s.lock, err = openFormat(s.dir)
	if err != nil {
		return err
	}
	giveUp := time.NewTimer(s.options.lockTimeout)
	defer giveUp.Stop()
	const lockRetry = 20 * time.Millisecond
	for {
		locked, err := tryLock(s.lock)
		if locked || err != nil {
			return err
		}
		select {
		case <-time.After(lockRetry):
		case <-giveUp.C:
			return fmt.Errorf("%w, waited %v", ErrLocked, max(s.options.lockTimeout, 0))
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ErrLocked, ctx.Err())
		}
	}
}

// recover checks that no Commit is missing that has returned, and completes what a crash has
// interrupted.
func (s *Store) recover(db *badger.DB) (err error) {
	s.commits, err = os.OpenFile(filepath.Join(s.dir, commitsFile), os.O_RDWR|os.O_CREATE,
		0o600)
	if err != nil {
		return err
	}
	returned, err := readCommits(s.commits)
	if err != nil && !s.options.acceptLoss {
		return err
	}
	s.last, s.replay, err = readState(db)
	if err != nil {
		return err
	}
	if s.replay {
		if err := s.applyJournal(db); err != nil {
			return err
		}
		s.last++
	}
	if s.last < returned && !s.options.acceptLoss {
		return fmt.Errorf("%w: %d of %d commits are missing; %s, or accept the loss with WithAcceptLoss (-accept-loss)",
			ErrDamaged, returned-s.last, returned, advice)
	}
	w := s.newWriter(db, true)
	defer w.discard()
	if err := w.removeAll(prefixJournal); err != nil {
		return err
	}
	if err := w.commit(); err != nil {
		return err
	}
	_, err = s.commits.WriteAt(commitsRecord(s.last), 0)
	return err
}

// readState returns the number of the last Commit in the database, and whether there is a complete
// journal.
func readState(db *badger.DB) (last uint64, replay bool, err error) {
	err = db.View(func(txn *badger.Txn) error {
		_, err := txn.Get(keyMarker)
		replay = err == nil
		if !replay && !errors.Is(err, badger.ErrKeyNotFound) {
			return err
		}
		item, err := txn.Get(keyCommits)
		if errors.Is(err, badger.ErrKeyNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		return item.Value(func(sealed []byte) error {
			value, err := unseal(keyCommits, sealed)
			if err == nil && len(value) == 8 {
				last = binary.BigEndian.Uint64(value)
			}
			return err
		})
	})
	return last, replay, err
}

// Close implements shoal.Storage. It waits for calls in progress, and may be called more than
// once.
func (s *Store) Close() error {
	s.turn <- struct{}{}
	defer s.endTurn()
	if s.stop != nil {
		s.stop()
		<-s.gcEnded
		s.stop = nil
	}
	s.mu.Lock()
	db := s.db
	s.db = nil
	s.closed = true
	s.mu.Unlock()
	var err error
	if db != nil && s.hasFailed() == nil {
		// After a failure, closing the database could block forever. Its files are closed when the
		// process ends.
		_ = s.checkSpace(nil) // closing writes a table, for which this releases the ballast
		err = s.guard(db.Close)
	}
	return s.wrap("close", errors.Join(err, s.release()))
}

// release closes the files of this package.
func (s *Store) release() (err error) {
	for _, f := range []**os.File{&s.commits, &s.lock} {
		if *f != nil {
			err = errors.Join(err, (*f).Close())
			*f = nil
		}
	}
	return err
}

var _ interface {
	shoal.Storage
	shoal.Opener
	shoal.RoomTeller
	shoal.DiskTeller
} = (*Store)(nil)

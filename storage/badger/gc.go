package badger

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// garbage counts the bytes of the entries that were deleted since the last reclaim.
type garbage struct {
	bytes    atomic.Int64
	inTables atomic.Int64 // the part that is not in value logs
}

const (
	muchGarbage = 32 << 20
	// muchGarbageShort replaces it on a disk that is nearly full.
	muchGarbageShort = 256 << 10
)

func (g *garbage) add(key, value int64) {
	g.bytes.Add(key + value)
	if value >= valueThreshold {
		value = 0
	}
	g.inTables.Add(key + value)
}

// isDue reports whether a reclaim frees at least as much as it writes, which is what remains in the
// tables. Values in the logs count a quarter, since rewriting the logs takes as much again. On a
// disk that is nearly full, an eighth is enough.
func (g *garbage) isDue(db *badger.DB, short bool) bool {
	bytes := g.bytes.Load()
	if bytes < muchGarbageShort || bytes < muchGarbage && !short {
		return false
	}
	inTables := g.inTables.Load()
	writes := -inTables
	for _, level := range db.Levels() {
		writes += level.Size
	}
	return inTables+(bytes-inTables)/4 >= writes || short && bytes >= writes/8
}

// startGC starts the goroutine that verifies the tables, and then gives space back. Close stops it.
func (s *Store) startGC(db *badger.DB, unchecked []string) {
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.gcEnded = make(chan struct{})
	go func() {
		defer close(s.gcEnded)
		s.checkRest(ctx, unchecked)
		collect, check := time.NewTicker(s.options.gcInterval), time.NewTicker(time.Second)
		defer collect.Stop()
		defer check.Stop()
		for wasShort := false; ; {
			select {
			case <-ctx.Done():
				return
			case <-collect.C:
				s.collect(ctx, db)
			case <-check.C:
				s.space.Load().restoreBallast()
				// What was deleted before the start is not counted.
				short := s.isShort()
				if s.garbage.isDue(db, short) || short && !wasShort {
					s.reclaim(ctx, db)
				}
				wasShort = short
			}
		}
	}()
}

func (s *Store) isShort() bool {
	sp := s.space.Load()
	return sp.Room() < sp.unit
}

// mayRewrite reports whether the disk has space to merge tables, or to rewrite a value log.
func (s *Store) mayRewrite() bool {
	sp := s.space.Load()
	free := sp.Usage()
	return s.hasFailed() == nil && (free.Total == 0 || free.Free >= sp.keepFree)
}

// reclaim gives the space of deleted entries back. badger finds them only when it merges its
// tables, which it does after many more writes, so reclaim makes it do that now. Commits and reads
// wait for a part of that, so reclaim then pauses for twenty times as long as they have waited.
func (s *Store) reclaim(ctx context.Context, db *badger.DB) {
	if !s.mayRewrite() || s.takeTurn(ctx) != nil {
		return
	}
	began := time.Now()
	s.garbage.bytes.Store(0)
	s.garbage.inTables.Store(0)
	err := s.guard(func() error { return s.flush(db) })
	s.endTurn()
	pause := 20 * time.Since(began)
	if err == nil {
		err = s.guard(func() error { return db.Flatten(1) })
	}
	if err != nil {
		s.options.logger.Warn("deleted entries not merged", "error", err)
	}
	s.collect(ctx, db)
	syncx.Sleep(ctx, pause)
}

// flush merges the tables in memory and the newest ones on disk into the next level. badger offers
// that only as a part of DropPrefix, and only if there is a key to drop. An entry of the journal
// serves for that, since it means nothing without the marker. The caller has the turn.
func (s *Store) flush(db *badger.DB) error {
	if _, err := s.use(); err != nil || s.replay {
		return err
	}
	if err := s.checkSpace(nil); err != nil {
		return err
	}
	key := binary.BigEndian.AppendUint64([]byte{kindJournal}, 0)
	err := db.Update(func(txn *badger.Txn) error { return txn.Set(key, seal(key, nil)) })
	if err != nil {
		return err
	}
	// An iterator would keep the log of a table in memory, and a crash would then bring back
	// entries whose deletions are gone.
	s.mu.Lock()
	defer s.mu.Unlock()
	return db.DropPrefix(key)
}

// collect rewrites one value log after another, as long as there are some of which half is unused,
// or less on a disk that is nearly full.
func (s *Store) collect(ctx context.Context, db *badger.DB) {
	for ctx.Err() == nil && s.mayRewrite() {
		garbage := 0.5
		if s.isShort() {
			garbage = 0.15
		}
		err := s.guard(func() error { return db.RunValueLogGC(garbage) })
		if err == nil {
			continue
		}
		if !errors.Is(err, badger.ErrNoRewrite) && !errors.Is(err, badger.ErrRejected) {
			s.options.logger.Warn("value log not collected", "error", err)
		}
		return
	}
}

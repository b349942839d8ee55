package badger

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"
)

// garbage counts the bytes of the values that were deleted since the last reclaim.
type garbage struct {
	bytes atomic.Int64
	much  chan struct{} // has an element when they reach muchGarbage
}

const muchGarbage = 32 << 20

func (g *garbage) add(bytes int64) {
	if bytes > 0 && g.bytes.Add(bytes) >= muchGarbage {
		select {
		case g.much <- struct{}{}:
		default:
		}
	}
}

// startGC starts the goroutine that rewrites value logs. Close stops it.
func (s *Store) startGC(db *badger.DB) {
	ctx, stop := context.WithCancel(context.Background())
	s.stop, s.gcEnded = stop, make(chan struct{})
	go func() {
		defer close(s.gcEnded)
		tick := time.NewTicker(s.options.gcInterval)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				s.collect(ctx, db)
			case <-s.garbage.much:
				s.reclaim(ctx, db)
			}
		}
	}()
}

// reclaim gives the space of deleted entries back. badger finds them only when it merges its
// tables, which it does after many more writes, so reclaim makes it do that now. Commits and reads
// wait for a part of that, so reclaim then pauses for twenty times as long as they have waited.
func (s *Store) reclaim(ctx context.Context, db *badger.DB) {
	if s.garbage.bytes.Load() < muchGarbage || s.takeTurn(ctx) != nil {
		return
	}
	began := time.Now()
	s.garbage.bytes.Store(0)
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
	select {
	case <-time.After(pause):
	case <-ctx.Done():
	}
}

// flush merges the tables in memory and the newest ones on disk into the next level. badger offers
// that only as a part of DropPrefix, and only if there is a key to drop. An entry of the journal
// serves for that, since it means nothing without the marker. The caller has the turn.
func (s *Store) flush(db *badger.DB) error {
	if _, err := s.use(); err != nil || s.replay {
		return err
	}
	s.reserved = 0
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

// collect rewrites one value log after another, as long as there are some of which half is unused.
func (s *Store) collect(ctx context.Context, db *badger.DB) {
	const garbage = 0.5
	for ctx.Err() == nil {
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

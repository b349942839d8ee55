package bolt

import (
	"time"

	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal/internal/boltfile"
)

// shrinkRetry is the pause after a failure, for example for lack of space.
const shrinkRetry = time.Minute

// shrinkIfEmpty replaces the file by a smaller one if it is mostly empty. If that fails, the store
// goes on with the old file. The caller has the turn.
func (s *Store) shrinkIfEmpty(db *bbolt.DB) error {
	if time.Now().Before(s.nextShrink) {
		return nil
	}
	if is, err := boltfile.IsMostlyEmpty(db); !is {
		return err
	}
	small, dir, err := boltfile.Shrink(db, s.path, newSuffix, s.options.forBolt())
	if err != nil {
		s.nextShrink = time.Now().Add(shrinkRetry)
		return nil //nolint:nilerr // nothing is lost
	}
	// No later Commit may return before the new file has its name for good.
	if !s.options.noSync {
		err = syncDir(dir)
	}
	s.mu.Lock()
	s.db, s.failed = small, err
	s.mu.Unlock()
	_ = db.Close() // waits for readers; the file is deleted
	return err
}

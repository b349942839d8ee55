package bolt

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"go.etcd.io/bbolt"
)

// bbolt reuses free pages, but never returns them to the file system. So the store copies its
// entries to a new file when the old one is mostly empty. Commits wait for that, which is why it
// copies only a small amount of data.
const (
	minFreeToShrink = 32 << 20
	maxUsedToShrink = 32 << 20
	// shrinkRetry is the pause after a failure, for example for lack of space.
	shrinkRetry = time.Minute
)

// shrinkIfEmpty replaces the file by a smaller one if at most an eighth of it is in use. If that
// fails, the store goes on with the old file. The caller has the turn.
func (s *Store) shrinkIfEmpty(db *bbolt.DB) error {
	stats := db.Stats()
	free := int64(stats.FreePageN+stats.PendingPageN) * int64(db.Info().PageSize)
	// Windows cannot replace a file that is open.
	if free < minFreeToShrink || time.Now().Before(s.nextShrink) || runtime.GOOS == "windows" {
		return nil
	}
	var used int64
	if err := db.View(func(tx *bbolt.Tx) error {
		used = tx.Size() - free
		return nil
	}); err != nil {
		return err
	}
	if used > min(maxUsedToShrink, free/7) {
		return nil
	}
	small, path, err := s.replaceFile(db)
	if err != nil {
		s.nextShrink = time.Now().Add(shrinkRetry)
		return nil //nolint:nilerr // nothing is lost
	}
	// No later Commit may return before the new file has its name for good.
	if !s.options.noSync {
		err = syncDir(filepath.Dir(path))
	}
	s.mu.Lock()
	s.db, s.failed = small, err
	s.mu.Unlock()
	_ = db.Close() // waits for readers; the file is deleted
	return err
}

// replaceFile gives the name of the file to a compact copy, which it returns open and locked.
func (s *Store) replaceFile(db *bbolt.DB) (small *bbolt.DB, path string, err error) {
	if path, err = filepath.EvalSymlinks(s.path); err != nil {
		return nil, "", err
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, "", err
	}
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+newSuffix)
	if err != nil {
		return nil, "", err
	}
	if err = errors.Join(f.Chmod(info.Mode().Perm()), f.Close()); err == nil {
		small, err = bbolt.Open(f.Name(), 0o600, s.options.forBolt())
	}
	if err == nil {
		if err = bbolt.Compact(small, db, 0); err == nil {
			err = os.Rename(f.Name(), path)
		}
		if err != nil {
			_ = small.Close()
		}
	}
	if err != nil {
		_ = os.Remove(f.Name()) // otherwise the next Open removes it
	}
	return small, path, err
}

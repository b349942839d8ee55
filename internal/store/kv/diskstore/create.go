package diskstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
)

// A store is made under another name, and gets its path when it is complete. So a crash leaves no
// part of a store at the path.

// newSuffix and a number follow the path in the name of a store that is not complete.
const newSuffix = ".new"

// Resolve returns the path to which a link points, even if nothing is there.
func Resolve(path string) string {
	for range 40 { // links may form a loop
		if dir, err := filepath.EvalSymlinks(filepath.Dir(path)); err == nil {
			path = filepath.Join(dir, filepath.Base(path))
		}
		target, err := os.Readlink(path)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		path = target
	}
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}

// create makes an empty store. The caller has the turn.
func (s *Store) create() error {
	db, err := createDatabase(&s.cfg)
	if err != nil {
		return err
	}
	temp := db.dir
	err = db.close()
	if err == nil {
		err = os.Rename(temp, s.cfg.Path)
	}
	if err != nil {
		_ = os.RemoveAll(temp) // otherwise the next Open does
		if _, missing := os.Stat(s.cfg.Path); missing != nil {
			return err
		} // otherwise another process has created the store
	}
	if err := syncParent(&s.cfg); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open()
}

func syncParent(cfg *Config) error {
	if cfg.NoSync || runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(filepath.Dir(cfg.Path))
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// removeUnfinished removes what a crash has left beside an open store. What cannot be removed only
// takes space.
func removeUnfinished(path string) {
	dir, name := filepath.Split(path)
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		digits, is := strings.CutPrefix(f.Name(), name+newSuffix)
		if is && strings.Trim(digits, "0123456789") == "" {
			_ = os.RemoveAll(dir + f.Name())
		}
	}
}

// Put adds an entry to a store that is being built. space is the name under which a Space is
// stored; see spaceName. Put copies its arguments.
type Put func(space, key, value []byte) error

// Build makes a store with the entries that fill puts, which have about size bytes. When the store
// is on the disk, Build calls vacate, and then gives the store its path. The caller must keep other
// processes from using the path. Like Open, Build must not be inlined.
//
//go:noinline
func Build(ctx context.Context, cfg Config, size int64, fill func(Put) error, vacate func() error,
) error {
	removeUnfinished(cfg.Path)
	disk := cfg.Reserve.Usage()
	logs := 4 * int64(memTableSize(disk))
	if needed := size + size/4 + min(size, 256<<20) + logs; disk.Total != 0 && disk.Free < needed {
		return fmt.Errorf("%w: %d MiB are free, and %d MiB are needed", diskspace.ErrFull,
			disk.Free>>20, needed>>20+1)
	}
	db, err := createDatabase(&cfg)
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(db.dir) }() // it is gone after a success
	if err := errors.Join(db.fill(ctx, fill), db.close()); err != nil {
		return err
	}
	if err := vacate(); err != nil {
		return err
	}
	if err := os.Rename(db.dir, cfg.Path); err != nil {
		return err
	}
	return syncParent(&cfg)
}

// fill stores the entries that fn puts, and waits for the disk only at the end.
func (d *database) fill(ctx context.Context, fn func(Put) error) error {
	const batchSize = 1 << 20
	batch := d.pebble.NewBatch()
	write := func() error {
		full := batch
		batch = d.pebble.NewBatch()
		return d.run(ctx, func() error {
			return errors.Join(full.Commit(pebble.NoSync), full.Close())
		})
	}
	err := fn(func(space, key, value []byte) error {
		err := batch.Set(entryKey(spacePrefix(space), key), value, nil)
		if err != nil || batch.Len() < batchSize {
			return err
		}
		return write()
	})
	if err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}
	return d.run(ctx, d.pebble.Flush)
}

package diskstore

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/migrate/boltfile"
)

// A file of bbolt is copied in steps to a directory beside it, and each Commit in between goes to
// both. The file stays complete until the directory has taken its name, so after a crash the copy
// is simply made again. While the disk has no room for a copy, the store goes on with the file.

const (
	// newSuffix and a number follow the path in the name of a store that is not complete.
	newSuffix = ".new"
	// swapSuffix follows the path in the name of the file while the directory takes its place.
	swapSuffix = ".converted"
	// copyBytes is the size of one step, for which Commits wait.
	copyBytes    = 1 << 20
	convertRetry = time.Minute
)

var errCopyDropped = errors.New("a Commit to the copy has failed")

// resolve returns the path to which a link points, even if nothing is there.
func resolve(path string) string {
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

// create makes an empty store under another name first, so that a crash leaves no part of one. The
// caller has the turn.
func (s *Store) create() (err error) {
	temp := s.cfg.Path + newSuffix
	if s.cfg.MayConvert == nil || s.cfg.MayConvert() {
		var db *database
		db, err = createDatabase(&s.cfg)
		if err != nil {
			return err
		}
		temp = db.dir
		err = db.close()
	} else {
		var file *boltfile.File
		file, err = boltfile.Open(temp, s.cfg.Options)
		if err == nil {
			err = file.Close()
		}
	}
	if err == nil {
		err = os.Rename(temp, s.cfg.Path)
	}
	if err != nil {
		_ = os.RemoveAll(temp) // otherwise the next Open does
		if _, missing := os.Stat(s.cfg.Path); missing != nil {
			return err
		} // otherwise another process has created the store
	}
	if err := s.syncParent(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open()
}

func (s *Store) syncParent() error {
	if s.cfg.NoSync || runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(filepath.Dir(s.cfg.Path))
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
		if is && strings.Trim(digits, "0123456789") == "" || f.Name() == name+swapSuffix {
			_ = os.RemoveAll(dir + f.Name())
		}
	}
}

// mayConvert reports whether the file may be converted, and the disk has room for the copy.
func (s *Store) mayConvert(file *boltfile.File) bool {
	if s.cfg.MayConvert != nil && !s.cfg.MayConvert() {
		return false
	}
	used, _, err := file.Size()
	disk := s.cfg.Reserve.Usage()
	logs := 4 * int64(memTableSize(disk))
	return err == nil && (disk.Total == 0 || disk.Free >= used+used/4+min(used, 256<<20)+logs)
}

// convert copies the file, and replaces it.
func (s *Store) convert(ctx context.Context) error {
	db, err := createDatabase(&s.cfg)
	if err != nil {
		return err
	}
	s.turn <- struct{}{}
	s.copy = db
	s.endTurn()
	var at position
	for done := false; !done && err == nil; {
		err = s.takeTurn(ctx)
		if err == nil {
			done, err = s.copySome(ctx, &at)
			if done && err == nil {
				err = s.swap()
			}
			s.endTurn()
		}
	}
	s.turn <- struct{}{}
	defer s.endTurn()
	s.dropCopy()
	return err
}

// dropCopy deletes the copy, if there is one. The caller has the turn.
func (s *Store) dropCopy() {
	if s.copy != nil {
		_ = s.copy.close()           // nothing of it is needed
		_ = os.RemoveAll(s.copy.dir) // otherwise the next Open does
		s.copy = nil
	}
}

// position is where a copy goes on: at the key from of a Space, or after the Space if from is nil.
type position struct{ space, from []byte }

// copySome copies the next entries. The caller has the turn.
func (s *Store) copySome(ctx context.Context, at *position) (done bool, err error) {
	if s.copy == nil {
		return false, errCopyDropped
	}
	var entries []entry
	for size := 0; size < copyBytes; size += len(at.space) {
		from := at.from
		if from == nil {
			at.space, err = s.file.NextSpace(at.space)
			if err != nil {
				return false, err
			}
			done = at.space == nil
			if done {
				break
			}
		}
		at.from = nil
		prefix := spacePrefix(at.space)
		if err := s.file.Read(at.space, from, func(key, value []byte) bool {
			e := entry{entryKey(prefix, key), bytes.Clone(value)}
			entries = append(entries, e)
			size = size + len(e.key) + len(value)
			if size >= copyBytes {
				at.from = append(bytes.Clone(key), 0)
			}
			return at.from == nil
		}); err != nil {
			return false, err
		}
	}
	return done, s.copy.load(ctx, entries)
}

// swap puts the complete copy in the place of the file. The caller has the turn.
func (s *Store) swap() (err error) {
	path := s.cfg.Path
	temp := s.copy.dir
	aside := s.cfg.Path + swapSuffix
	err = s.copy.closeDurably()
	s.copy = nil
	defer func() { _ = os.RemoveAll(temp) }() // it is gone after a success
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	file := s.file
	if runtime.GOOS == "windows" { // it cannot rename an open file
		s.file = nil
		_ = file.Close()
	}
	err = os.Rename(path, aside)
	if err == nil {
		err = os.Rename(temp, path)
		if err == nil {
			err = s.syncParent()
			if err == nil {
				s.db, err = openDatabase(path, &s.cfg)
			}
			if err == nil {
				s.file = nil
				_ = file.Close()     // nothing of it is needed
				_ = os.Remove(aside) // otherwise the next Open does
				return nil
			}
			if !errors.Is(err, ErrLocked) { // otherwise another process has the store now
				_ = os.Rename(path, temp) // otherwise the next one fails
			}
		}
		s.failed = errors.Join(os.Rename(aside, path), s.syncParent())
		if s.failed != nil {
			return err
		}
	}
	if s.file == nil {
		s.failed = s.open()
	}
	return err
}

// undoSwap gives a file its name back if a process has crashed between the two steps of swap.
func (s *Store) undoSwap() error {
	aside := s.cfg.Path + swapSuffix
	if _, err := os.Lstat(s.cfg.Path); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, err := os.Lstat(aside); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	file, err := boltfile.Open(aside, s.cfg.Options) // fails if that process is still running
	if err != nil {
		return err
	}
	if err := file.Close(); err != nil {
		return err
	}
	return errors.Join(os.Rename(aside, s.cfg.Path), s.syncParent())
}

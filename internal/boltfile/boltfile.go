// Package boltfile has what the users of bbolt need beyond the library: protection from its panics,
// and a way to give free space back to the file system.
package boltfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"

	"go.etcd.io/bbolt"
)

// Guard calls fn, which uses bbolt, and returns a panic as damage. bbolt panics if a page is
// damaged, and causes a memory fault if the file was truncated. The database must not be used after
// that, because bbolt may not have released its locks.
func Guard(fn func() error) (damage, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // this applies only to this goroutine
	defer func() {
		if r := recover(); r != nil {
			damage = fmt.Errorf("%v", r)
		}
	}()
	return nil, fn()
}

// bbolt reuses free pages, but never returns them to the file system. So its users copy the entries
// to a new file when the old one is mostly empty. Writes wait for that, which is why only a small
// amount of data is copied.
const (
	minFreeToShrink = 32 << 20
	maxUsedToShrink = 32 << 20
)

// IsMostlyEmpty reports whether Shrink is worth calling: at most an eighth of the file is in use.
func IsMostlyEmpty(db *bbolt.DB) (is bool, err error) {
	stats := db.Stats()
	free := int64(stats.FreePageN+stats.PendingPageN) * int64(db.Info().PageSize)
	// Windows cannot replace a file that is open.
	if free < minFreeToShrink || runtime.GOOS == "windows" {
		return false, nil
	}
	err = db.View(func(tx *bbolt.Tx) error {
		is = tx.Size()-free <= min(maxUsedToShrink, free/7)
		return nil
	})
	return is, err
}

// Shrink gives the name of the file of db, link, to a compact copy, which it returns open and
// locked. Until then the copy is named after the file, suffix and a number. The caller syncs dir,
// and closes db. Nothing must be written meanwhile.
func Shrink(db *bbolt.DB, link, suffix string, options *bbolt.Options,
) (small *bbolt.DB, dir string, err error) {
	path, err := filepath.EvalSymlinks(link)
	if err != nil {
		return nil, "", err
	}
	info, err := os.Stat(path)
	if err != nil {
		return nil, "", err
	}
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+suffix)
	if err != nil {
		return nil, "", err
	}
	if err = errors.Join(f.Chmod(info.Mode().Perm()), f.Close()); err == nil {
		small, err = bbolt.Open(f.Name(), 0o600, options)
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
		_ = os.Remove(f.Name()) // otherwise the next start removes it
	}
	return small, filepath.Dir(path), err
}

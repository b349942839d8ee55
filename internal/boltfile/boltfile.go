// Package boltfile has what the users of bbolt need beyond the library: protection from its panics,
// and ways to give memory and free space back.
package boltfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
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

// Update is db.Update with memory that does not grow with the file.
//
// bbolt remembers which transaction has allocated each page that is in use, about 10 MB for each
// GB. That only lets it reuse a page earlier during a long read, and it knows nothing of the kind
// after Open. It has no method to forget that, short of giving up the lock on the file. So Update
// empties the private map, if it finds it; a test fails if it does not.
func Update(db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	return db.Update(func(tx *bbolt.Tx) error {
		if allocs := allocations(db); allocs.IsValid() { // only this transaction uses it now
			allocs.Clear()
		}
		return fn(tx)
	})
}

// allocations returns the map of Update, or the zero Value.
func allocations(db *bbolt.DB) reflect.Value {
	v := reflect.ValueOf(db)
	for _, name := range []string{"freelist", "allocs"} {
		for v.Kind() == reflect.Interface || v.Kind() == reflect.Pointer {
			v = v.Elem()
		}
		if v.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		v = v.FieldByName(name)
	}
	if v.Kind() != reflect.Map || !v.CanAddr() {
		return reflect.Value{}
	}
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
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

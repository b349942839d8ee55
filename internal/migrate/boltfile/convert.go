// Package boltfile converts the files of bbolt that releases up to 0.3 have written: the store of a
// single broker, the backlog of a node, and raft's log and votes.
//
// A store is copied to a directory beside the file. The file is then renamed, the directory takes
// its path, and the file is deleted. The file is never changed, and is complete until the directory
// has its path. So after a crash the copy is simply made again.
package boltfile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"

	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// asideSuffix follows the path in the name of the file while the directory takes its place.
const asideSuffix = ".converted"

// OpenStore is diskstore.Open for a path that may have a file of bbolt, which it converts first.
func OpenStore(ctx context.Context, cfg diskstore.Config) (diskstore.Handle, error) {
	cfg.Path = diskstore.Resolve(cfg.Path)
	aside := cfg.Path + asideSuffix
	source := cfg.Path
	if _, err := os.Stat(source); errors.Is(err, fs.ErrNotExist) {
		source = aside // a crash may have come between the two renamings
	}
	if info, err := os.Stat(source); err == nil && !info.IsDir() {
		if err := convert(ctx, cfg, source); err != nil {
			return nil, err
		}
	}
	if _, err := os.Stat(aside); err == nil {
		if err := os.Remove(aside); err != nil {
			return nil, err
		}
	}
	return diskstore.Open(cfg)
}

// convert makes the store at cfg.Path from the file at source, and renames the file.
func convert(ctx context.Context, cfg diskstore.Config, source string) error {
	db, err := openFile(source)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }() // errors do not matter after reading
	var used int64
	if err := view(db, func(tx *bbolt.Tx) error {
		used = tx.Size() - int64(db.Stats().FreePageN*db.Info().PageSize)
		return check(tx, cfg)
	}); err != nil {
		return err
	}
	err = diskstore.Build(ctx, cfg, used, func(put diskstore.Put) error {
		return view(db, func(tx *bbolt.Tx) error { return readAll(tx, cfg, put) })
	}, func() error {
		if runtime.GOOS == "windows" { // it cannot rename an open file
			_ = db.Close()
		}
		return os.Rename(source, cfg.Path+asideSuffix)
	})
	if err != nil && !errors.Is(err, diskstore.ErrDamaged) {
		return fmt.Errorf("this file of an earlier release is unchanged, because it cannot be "+
			"converted to a directory: %w; start again when its directory has space for a copy, and "+
			"lets this process create and rename files", err)
	}
	return err
}

func view(db *bbolt.DB, fn func(*bbolt.Tx) error) error {
	return guard(func() error { return db.View(fn) })
}

// ReadRaft calls entry for each record of the log in a node's file of raft, and then vote for each
// of raft's other values.
func ReadRaft(path string, entry, vote func(key, value []byte) error) error {
	db, err := openFile(path)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }() // errors do not matter after reading
	return view(db, func(tx *bbolt.Tx) error {
		each := func(name string, fn func(key, value []byte) error) error {
			if bucket := tx.Bucket([]byte(name)); bucket != nil {
				return bucket.ForEach(fn)
			}
			return nil
		}
		if err := each("log", entry); err != nil {
			return err
		}
		return each("stable", vote)
	})
}

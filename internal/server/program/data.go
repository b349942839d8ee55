package program

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/shoalmq/shoal/internal/server/config"
)

// dataDir returns the directory for data. It creates dir if necessary, or a temporary directory if
// dir is empty. remove deletes the directory if it is temporary, and otherwise does nothing.
func dataDir(dir string) (path string, remove func() error, err error) {
	if dir == "" {
		path, err = os.MkdirTemp("", "shoal-")
		if err != nil {
			return "", nil, fmt.Errorf("no temporary directory for the data (-data-dir): %w", err)
		}
		return path, func() error { return os.RemoveAll(path) }, nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", nil, fmt.Errorf("-data-dir: %w", err)
	}
	return dir, func() error { return nil }, nil
}

// checkDataPlaces returns an error for each directory that the start would have to write to, and
// cannot.
func checkDataPlaces(l *config.Loaded) error {
	places := map[string]string{"data-dir": l.Data()}
	if l.IsNode {
		places["cluster.raft-dir"] = l.Cluster.RaftDir
	} else if fileIn[l.Storage] != "" {
		places["storage-path"] = l.StoragePath
	}
	var all []error
	for _, key := range slices.Sorted(maps.Keys(places)) {
		path := places[key]
		if info, err := os.Stat(path); err == nil {
			// The store of an earlier release is a file. Other data needs nothing new in data-dir.
			isStoreElsewhere := l.StoragePath+l.Cluster.RaftDir != "" ||
				!l.IsNode && fileIn[l.Storage] == ""
			if key == "storage-path" && !info.IsDir() ||
				key == "data-dir" && info.IsDir() && isStoreElsewhere {
				continue
			}
		}
		if path == "" {
			continue
		}
		if err := checkWritable(path); err != nil {
			all = append(all, config.Usagef("%s: files cannot be created in %s: %v; name a "+
				"directory that this user may write to", l.GivenBy(key), path, err))
		}
	}
	return errors.Join(all...)
}

// checkWritable returns an error unless dir can be created, or exists and takes new files. It
// creates and removes an empty file in the nearest directory that exists, because permissions do
// not show a file system that is read-only.
func checkWritable(dir string) error {
	for dir != filepath.Dir(dir) {
		if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		dir = filepath.Dir(dir)
	}
	f, err := os.CreateTemp(dir, ".shoal-check-")
	if err != nil {
		return fmt.Errorf("%s: %w", dir, errors.Unwrap(err))
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// A place for data that a file names starts at the directory of that file, so that the program
// finds its data from any working directory. comqtt and release 0.9 started at the working
// directory. Data that is found there stays where it is, and gets a Link.

// defaultDataDir is the directory for data unless data-dir is set.
const defaultDataDir = "data"

// Link leads from the place that a file names to the data that was found in the working directory.
type Link struct{ Key, Place, Data string }

// Data returns the directory for data, or "" if the program keeps nothing on its disk.
func (l *Loaded) Data() string {
	if l.keepsNothing() {
		return l.DataDir
	}
	return cmp.Or(l.DataDir, l.besideFile, defaultDataDir)
}

func (l *Loaded) keepsNothing() bool { return l.Storage == "memory" || l.Cluster.Disposable }

// placeData makes the relative places in the file absolute.
func (l *Loaded) placeData() error {
	if info, err := os.Stat(l.File); err != nil || !info.Mode().IsRegular() {
		return nil //nolint:nilerr // there is no file, or it is a pipe, which has no directory
	}
	base, err := filepath.Abs(filepath.Dir(l.File))
	if err != nil {
		return err
	}
	// A service or a container sets data-dir, and may not write beside its file.
	within := base
	if filepath.IsAbs(l.DataDir) {
		within = l.DataDir
	}
	var errs []error
	inFile := func(key string, path *string, base string, hasData func(string) bool) {
		if precedence(l.origins[key]) == fromFile && *path != "" && !filepath.IsAbs(*path) {
			*path, err = l.place(key, *path, base, hasData)
			errs = append(errs, err)
		}
	}
	if l.DataDir == "" && !l.keepsNothing() {
		l.besideFile, err = l.place("data-dir", defaultDataDir, base, hasData)
		errs = append(errs, err)
	}
	inFile("data-dir", &l.DataDir, base, hasData)
	if l.Storage == "disk" || l.Storage == "badger" {
		inFile("storage-path", &l.StoragePath, within, hasStore)
	}
	if !l.keepsNothing() {
		inFile("cluster.raft-dir", &l.Cluster.RaftDir, within, clusterapi.HasLog)
	}
	return errors.Join(errs...)
}

// place returns path below base, or below the working directory if the data is there.
func (l *Loaded) place(key, path, base string, hasData func(string) bool) (string, error) {
	named := filepath.Join(base, path)
	found, err := filepath.Abs(path)
	if err != nil || !hasData(found) {
		return named, nil //nolint:nilerr // a working directory that is gone has no data
	}
	if SameFile(named, found) {
		return found, nil
	}
	if hasData(named) {
		return "", fmt.Errorf("%s: both %s and %s have data; write the whole path of the right one "+
			"into the key %s", l.GivenBy(key), named, found, key)
	}
	l.Links = append(l.Links, Link{Key: key, Place: named, Data: found})
	return found, nil
}

package config

import (
	"os"
	"path/filepath"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

// This file finds the data that the server has left in a directory, without opening it.

// The names of a single broker's store in its directory for data.
const (
	DiskStore   = "mqtt.db"
	BadgerStore = "badger"
)

// hasData reports whether the server has used dir as its directory for data.
func hasData(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, adminapi.TokenFileName))
	return err == nil || hasStore(filepath.Join(dir, DiskStore)) ||
		hasStore(filepath.Join(dir, BadgerStore)) || len(clusterapi.LogsIn(dir, "raft")) > 0
}

// hasStore reports whether there is anything at the path of a store: a file, or a directory that
// is not empty.
func hasStore(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return err == nil
	}
	entries, _ := os.ReadDir(path)
	return len(entries) > 0
}

// SameFile reports whether two paths lead to the same file or directory.
func SameFile(a, b string) bool {
	first, _ := os.Stat(a)
	second, _ := os.Stat(b)
	return first != nil && second != nil && os.SameFile(first, second)
}

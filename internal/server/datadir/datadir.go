// Package datadir finds the data that the server has left in a directory, without opening it.
package datadir

import (
	"os"
	"path/filepath"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/store/logdir"
)

// The names of a single broker's store in its directory for data.
const (
	Disk   = "mqtt.db"
	Badger = "badger"
)

// HasData reports whether the server has used dir as its directory for data.
func HasData(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, adminapi.TokenFileName))
	return err == nil || HasStore(filepath.Join(dir, Disk)) ||
		HasStore(filepath.Join(dir, Badger)) || len(logdir.In(dir, "raft")) > 0
}

// HasStore reports whether there is anything at the path of a store: a file, or a directory that
// is not empty.
func HasStore(path string) bool {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return err == nil
	}
	entries, _ := os.ReadDir(path)
	return len(entries) > 0
}

// Same reports whether two paths lead to the same file or directory.
func Same(a, b string) bool {
	first, _ := os.Stat(a)
	second, _ := os.Stat(b)
	return first != nil && second != nil && os.SameFile(first, second)
}

// Package datadir finds the data that the server has left in a directory, without opening it.
package datadir

import (
	"os"
	"path/filepath"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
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
		HasStore(filepath.Join(dir, Badger)) || len(Logs(dir, "raft")) > 0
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

// Log is the replicated log of a node that has been a member of a cluster.
type Log struct{ Node, Dir string }

// HasLog reports whether dir has such a log. A node that has only waited for its cluster leaves
// neither entries nor snapshots. comqtt's directories have no file "node".
func HasLog(dir string) bool {
	if _, err := os.Stat(filepath.Join(dir, "node")); err != nil {
		return false
	}
	segments, _ := os.ReadDir(filepath.Join(dir, "log"))
	snapshots, _ := os.ReadDir(filepath.Join(dir, "snapshots"))
	_, err := os.Stat(filepath.Join(dir, "raft.db")) // of a release that used bbolt
	return len(segments)+len(snapshots) > 0 || err == nil
}

// Logs returns the logs at parent/NAME/below, for each NAME.
func Logs(parent, below string) (logs []Log) {
	entries, _ := os.ReadDir(parent) // an unreadable directory fails where it is used
	for _, e := range entries {
		if dir := filepath.Join(parent, e.Name(), below); HasLog(dir) {
			logs = append(logs, Log{e.Name(), dir})
		}
	}
	return logs
}

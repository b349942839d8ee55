// Package datadir finds the data that the server has left in a directory, without opening it.
package datadir

import (
	"os"
	"path/filepath"
)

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

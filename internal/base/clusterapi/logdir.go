package clusterapi

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// OwnerFile contains the name of the node to which a directory belongs, after a checksum and a
// space.
const OwnerFile = "node"

// LogDir is the replicated log of a node that has been a member of a cluster.
type LogDir struct{ Node, Dir string }

// HasLog reports whether dir has such a log. A node that has only waited for its cluster leaves
// neither entries nor snapshots. comqtt's directories have no OwnerFile.
func HasLog(dir string) bool {
	if _, err := os.Stat(filepath.Join(dir, OwnerFile)); err != nil {
		return false
	}
	segments, _ := os.ReadDir(filepath.Join(dir, "log"))
	snapshots, _ := os.ReadDir(filepath.Join(dir, "snapshots"))
	_, err := os.Stat(filepath.Join(dir, "raft.db")) // of a release that used bbolt
	// Each snapshot is a directory. Raft tries its permissions with a file there, at each start.
	return len(segments) > 0 || slices.ContainsFunc(snapshots, os.DirEntry.IsDir) || err == nil
}

// LogsIn returns the logs at parent/NAME/below, for each NAME.
func LogsIn(parent, below string) (logs []LogDir) {
	entries, _ := os.ReadDir(parent) // an unreadable directory fails where it is used
	for _, e := range entries {
		if dir := filepath.Join(parent, e.Name(), below); HasLog(dir) {
			logs = append(logs, LogDir{e.Name(), dir})
		}
	}
	return logs
}

// LogsOfOtherNames returns the logs that the path dir would lead to if it had the name of another
// node in place of name, such as data/old or raft-old for data/new or raft-new.
func LogsOfOtherNames(dir, name string) (logs []LogDir) {
	below := ""
	for path := filepath.Clean(dir); path != filepath.Dir(path); path = filepath.Dir(path) {
		own := filepath.Base(path)
		if name != "" && strings.Contains(own, name) {
			for _, log := range LogsIn(filepath.Dir(path), below) {
				owner := ownerOf(log.Dir)
				if owner != name && isRenamed(own, name, log.Node, owner) {
					logs = append(logs, LogDir{owner, log.Dir})
				}
			}
		}
		below = filepath.Join(own, below)
	}
	return logs
}

// isRenamed reports whether replacing one occurrence of name in own by owner gives other.
func isRenamed(own, name, other, owner string) bool {
	for i := range own {
		if after, ok := strings.CutPrefix(own[i:], name); ok && own[:i]+owner+after == other {
			return true
		}
	}
	return false
}

// ownerOf returns the name of the node to which dir belongs, or "".
func ownerOf(dir string) string {
	content, _ := os.ReadFile(filepath.Join(dir, OwnerFile))
	_, owner, _ := strings.Cut(strings.TrimSpace(string(content)), " ")
	return owner
}

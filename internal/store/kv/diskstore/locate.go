package diskstore

import (
	"os"
	"path/filepath"
	"strings"
)

// innerName is the name of a store that was created in an empty directory.
const innerName = "store"

// Locate returns the path of the store for the path that a user has given. These differ if the user
// has given an empty directory, such as a new volume. A new store is renamed to its path when it is
// complete, and that cannot replace a mount point. So the store lies inside that directory.
func Locate(path string) string {
	entries, err := os.ReadDir(path)
	if err != nil {
		return path // it is missing, or a file; Open reports other errors
	}
	isEmpty, hasInner := true, false
	for _, e := range entries {
		switch name := e.Name(); {
		case name == formatFile:
			return path
		case name == innerName:
			hasInner = true
		case !isOfEmptyVolume(name):
			isEmpty = false
		}
	}
	inner := filepath.Join(path, innerName)
	if isEmpty && !hasInner {
		return inner
	}
	if _, err := os.Stat(filepath.Join(inner, formatFile)); err == nil {
		return inner
	}
	return path
}

// isOfEmptyVolume reports whether a file system may have made a directory entry by itself, or a
// crash has left it while a store was being created.
func isOfEmptyVolume(name string) bool {
	return name == "lost+found" || strings.HasPrefix(name, ".") ||
		strings.HasPrefix(name, innerName+newSuffix)
}

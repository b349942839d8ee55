//go:build unix

package storagetest

import (
	"io/fs"
	"syscall"
)

// allocated returns the space that a file uses on disk.
func allocated(info fs.FileInfo) int64 {
	if stat, ok := info.Sys().(*syscall.Stat_t); ok {
		return stat.Blocks * 512
	}
	return info.Size()
}

//go:build linux || darwin || freebsd

package cluster

import "syscall"

// diskSpace returns the size of the file system with dir, and how much of it this process can
// write. Both are 0 if that is unknown.
func diskSpace(dir string) (total, free uint64) {
	var stat syscall.Statfs_t
	if syscall.Statfs(dir, &stat) != nil {
		return 0, 0
	}
	block := uint64(stat.Bsize)
	return uint64(stat.Blocks) * block, uint64(stat.Bavail) * block //nolint:unconvert // the types differ between systems
}

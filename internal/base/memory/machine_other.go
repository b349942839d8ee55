//go:build !darwin && !windows

package memory

// systemSize returns 0, because Linux has the size in a file.
func systemSize() uint64 { return 0 }

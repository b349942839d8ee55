//go:build !unix

package storagetest

import "io/fs"

// allocated returns the size of a file, including its holes.
func allocated(info fs.FileInfo) int64 { return info.Size() }

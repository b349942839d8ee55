package builtin

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// An import has all of its records in memory before it stores the first, because a mistake in any
// of them must change nothing. These are the bytes that it needs for each line and each byte.
const (
	memoryPerLine = 600
	memoryPerByte = 5
	// memoryPerTreeByte is for the formats that are read into a tree first.
	memoryPerTreeByte = 30
)

// memoryFor estimates the memory that the import of a file needs.
func memoryFor(f *File) int64 {
	size := int64(len(f.Data))
	start := textfile.Decode(f.Data[:min(size, 1<<20)])
	if format := cmp.Or(f.Format, formatOf(start)); format == YAML || format == JSON {
		return size * memoryPerTreeByte
	}
	lines := max(bytes.Count(f.Data, []byte("\n")), bytes.Count(f.Data, []byte("\r")))
	return size*memoryPerByte + int64(min(lines, maxImported))*memoryPerLine
}

// checkMemory returns an error if the broker's memory limit has no space for an import.
func (u *Users) checkMemory(files []File) error {
	var needed int64
	for i := range files {
		needed += memoryFor(&files[i])
	}
	// A small import is as cheap as a few single changes, which are allowed in the reserve too.
	if needed < 1<<20 {
		return nil
	}
	room := inventory.Of(u.broker.Load().(*shoal.Broker)).Memory().Room(needed)
	if needed <= room {
		return nil
	}
	return &shoal.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason: fmt.Sprintf("nothing was imported: that needs about %d MiB of memory, and the limit "+
			"has space for %d MiB; split the file, or raise the limit (limits.memory, WithMemoryLimit)",
			needed>>20, room>>20),
	}
}

package memory

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"strings"
)

// MachineSize returns the bytes of the machine's memory that a process can address, or 0 if the
// system does not tell. root is the root of the file system.
func MachineSize(root fs.FS) int64 {
	size := systemSize()
	info, _ := fs.ReadFile(root, "proc/meminfo") // only Linux has the file
	for line := range strings.Lines(string(info)) {
		var kiB uint64
		if _, err := fmt.Sscanf(line, "MemTotal: %d kB", &kiB); err == nil {
			size = kiB << 10
			break
		}
	}
	return int64(min(size, math.MaxInt))
}

// Sizes is the memory that a process has, in bytes. A size is 0 if there is none, or if the
// system does not tell.
type Sizes struct {
	Container, Machine int64
	File               string // has the limit of the container
}

// ReadSizes returns false if a file exists but cannot be read now, as while the process has no free
// descriptors. The sizes may then lack a limit that still holds.
func ReadSizes(root fs.FS) (s Sizes, isComplete bool) {
	watched := &watchedFS{FS: root}
	s.Container, s.File = ContainerLimit(watched)
	s.Machine = MachineSize(watched)
	return s, !watched.hasFailed
}

type watchedFS struct {
	fs.FS
	hasFailed bool
}

func (w *watchedFS) Open(name string) (fs.File, error) {
	f, err := w.FS.Open(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
		w.hasFailed = true
	}
	return f, err
}

// available returns the memory of the container or the machine, whichever is less, or 0 if neither
// is known.
func (s Sizes) available() int64 {
	if s.Container == 0 || s.Machine == 0 {
		return max(s.Container, s.Machine)
	}
	return min(s.Container, s.Machine)
}

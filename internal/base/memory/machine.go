package memory

import (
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

// available returns the memory of the container or the machine, whichever is less, or 0 if neither
// is known.
func available(root fs.FS) int64 {
	container, _ := ContainerLimit(root)
	machine := MachineSize(root)
	if container == 0 || machine == 0 {
		return max(container, machine)
	}
	return min(container, machine)
}

package memory

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// ContainerLimit returns the memory limit of the process's control groups in bytes, and the file
// that has it. It returns 0 if there is no limit. root is the root of the file system.
func ContainerLimit(root fs.FS) (limit int64, file string) {
	read := func(name string) string {
		b, err := fs.ReadFile(root, name)
		if err != nil {
			return ""
		}
		return strings.TrimSpace(string(b))
	}
	limit = math.MaxInt64
	look := func(base, group, name string) {
		// The limits of all parent groups apply too. Inside a container, the parents may not be
		// visible, and the base directory is that of the group itself.
		for group = path.Clean("/" + group); ; group = path.Dir(group) {
			file1 := path.Join(base, group, name)
			if n, err := strconv.ParseInt(read(file1), 10, 64); err == nil && n > 0 && n < limit &&
				n < noLimit {
				limit = n
				file = "/" + file1
			}
			if group == "/" {
				return
			}
		}
	}
	for line := range strings.Lines(read("proc/self/cgroup")) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		switch {
		case len(parts) != 3:
		case parts[0] == "0" && parts[1] == "": // version 2
			look("sys/fs/cgroup", parts[2], "memory.max")
			// Above this one, the kernel does not kill the process, but slows it down to a crawl.
			look("sys/fs/cgroup", parts[2], "memory.high")
		case slices.Contains(strings.Split(parts[1], ","), "memory"): // version 1
			look("sys/fs/cgroup/memory", parts[2], "memory.limit_in_bytes")
		}
	}
	if file == "" {
		return 0, ""
	}
	return limit, file
}

// noLimit is less than the value with which version 1 means that there is no limit, which is the
// greatest integer rounded down to a page.
const noLimit = 1 << 60

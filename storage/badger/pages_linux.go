package badger

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// badger appends to its logs through memory maps. Linux takes that for sequential reading, and
// caches the file ahead in pages of up to some megabytes. Each Commit would then write a whole one
// of them to the disk. So the store advises Linux not to read ahead in the newest logs. badger has
// no option for that, so the addresses come from /proc. Advice changes no data, even if a map has
// gone meanwhile, and after an error Commits only cost more.

// smallPages gives that advice.
type smallPages struct {
	changed time.Time          // when the directory last got or lost a file
	newest  map[string]mapping // the logs that have the advice, by their extension
}

// mapping is a file in the memory of this process.
type mapping struct {
	path     string
	from, to uintptr
}

// advise gives the advice if there is a new log.
func (p *smallPages) advise(dir string) {
	info, err := os.Stat(dir)
	if err != nil || info.ModTime().Equal(p.changed) {
		return
	}
	p.changed = info.ModTime()
	logs := mappedLogs(dir)
	newest := make(map[string]mapping)
	for _, m := range logs {
		// The numbers in the names have a fixed length.
		if ext := filepath.Ext(m.path); m.path > newest[ext].path {
			newest[ext] = m
		}
	}
	for _, m := range logs {
		switch ext := filepath.Ext(m.path); {
		case m != newest[ext]: // it is read in order when it is rewritten
			m.advise(unix.MADV_NORMAL)
		case m != p.newest[ext]:
			m.advise(unix.MADV_RANDOM)
			m.dropPages() // it may have large ones already
		}
	}
	p.newest = newest
}

func mappedLogs(dir string) (logs []mapping) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return nil
	}
	maps, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(maps)) {
		_, name, _ := strings.Cut(strings.TrimSpace(line), " "+dir+"/")
		if ext := filepath.Ext(name); ext != ".mem" && ext != ".vlog" {
			continue
		}
		m := mapping{path: filepath.Join(dir, name)}
		if _, err := fmt.Sscanf(line, "%x-%x", &m.from, &m.to); err == nil {
			logs = append(logs, m)
		}
	}
	return logs
}

func (m mapping) advise(how uintptr) {
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.from, m.to-m.from, how)
}

// dropPages removes the pages from the cache that the disk has too.
func (m mapping) dropPages() {
	m.advise(unix.MADV_PAGEOUT)
	if f, err := os.Open(m.path); err == nil { // for those that are not in the map yet
		_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
		_ = f.Close()
	}
}

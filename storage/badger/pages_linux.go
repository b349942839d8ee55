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
// no option for that, so the addresses come from /proc. Advice changes no data, also if a map has
// gone meanwhile.

// smallPages gives that advice.
type smallPages struct {
	changed time.Time // when the directory last got or lost a file
}

// advise gives the advice if there may be a new log. After an error, Commits only cost more.
func (p *smallPages) advise(dir string) {
	info, err := os.Stat(dir)
	if err != nil || info.ModTime().Equal(p.changed) {
		return
	}
	p.changed = info.ModTime()
	if dir, err = filepath.Abs(dir); err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	maps, _ := os.ReadFile("/proc/self/maps")
	if err != nil {
		return
	}
	type log struct {
		name     string
		from, to uintptr
	}
	var logs []log
	newest := "" // of the value logs, whose numbers have a fixed length
	for line := range strings.Lines(string(maps)) {
		var l log
		_, l.name, _ = strings.Cut(strings.TrimSpace(line), " "+dir+"/")
		ext := filepath.Ext(l.name)
		if ext != ".mem" && ext != ".vlog" {
			continue
		}
		if _, err := fmt.Sscanf(line, "%x-%x", &l.from, &l.to); err == nil {
			logs = append(logs, l)
		}
		if ext == ".vlog" {
			newest = max(newest, l.name)
		}
	}
	for _, l := range logs {
		how := unix.MADV_NORMAL // an older value log is read in order when it is rewritten
		if filepath.Ext(l.name) == ".mem" || l.name == newest {
			how = unix.MADV_RANDOM
		}
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, l.from, l.to-l.from, uintptr(how))
	}
}

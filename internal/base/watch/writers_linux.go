package watch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// afterWrite is how long a file that is written in place must stay unchanged. A script may close it
// after each line.
const afterWrite = time.Second

// writers knows which files have been written and not yet closed. It uses inotify itself, because
// fsnotify does not report that a file is closed.
type writers struct {
	fd    int
	paths map[entry]string
	open  map[entry]bool
	buf   [4096]byte
}

// entry is a name in a watched directory.
type entry struct {
	watch uint32
	name  string
}

func watchWriters(paths []string) (*writers, error) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	w := &writers{fd: fd, paths: make(map[entry]string), open: make(map[entry]bool)}
	for _, p := range paths {
		watch, err := unix.InotifyAddWatch(fd, filepath.Dir(p), unix.IN_CREATE|unix.IN_MODIFY|
			unix.IN_CLOSE_WRITE|unix.IN_MOVED_TO|unix.IN_DELETE|unix.IN_EXCL_UNLINK)
		if err != nil {
			return nil, errors.Join(err, unix.Close(fd))
		}
		w.paths[entry{uint32(watch), filepath.Base(p)}] = p //nolint:gosec // it is not negative
	}
	return w, nil
}

// poll takes the events that are waiting, and reports whether any was about one of the files.
func (w *writers) poll() (hasChanged bool) {
	for {
		n, err := unix.Read(w.fd, w.buf[:])
		if err != nil { // there are no more
			return hasChanged
		}
		for rest := w.buf[:n]; len(rest) > 0; {
			field := func(i int) uint32 { return binary.NativeEndian.Uint32(rest[4*i:]) }
			end := unix.SizeofInotifyEvent + field(3)
			name := bytes.TrimRight(rest[unix.SizeofInotifyEvent:end], "\x00")
			hasChanged = w.note(entry{field(0), string(name)}, field(1)) || hasChanged
			rest = rest[end:]
		}
	}
}

func (w *writers) note(e entry, mask uint32) (isWatched bool) {
	if mask&(unix.IN_Q_OVERFLOW|unix.IN_IGNORED) != 0 { // the event of a close may be missing
		clear(w.open)
		return true
	}
	path, isWatched := w.paths[e]
	switch {
	case !isWatched:
	case mask&unix.IN_MODIFY != 0, mask&unix.IN_CREATE != 0 && isEmpty(path):
		w.open[e] = true
	default:
		delete(w.open, e)
	}
	return isWatched
}

// isEmpty tells a new file from a new link, which nobody closes.
func isEmpty(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Size() == 0
}

func (w *writers) isAnyOpen() bool { return len(w.open) > 0 }

func (w *writers) close() { _ = unix.Close(w.fd) } // nothing was written

package watch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// writers knows which files have been written and not yet closed. It asks inotify about the file
// to which a path leads now, and about that file's directory. The file reports a writer that uses
// another name for it, as with a file that is mounted into a container. The directory reports the
// writer of a new file, which may start before update has found that file.
type writers struct {
	paths []string

	mu      sync.Mutex
	fd      int // -1 without inotify
	entries map[string][2]entry
	states  map[entry]writerState // for all of entries
}

// entry is a name in a watched directory, or a watched file without a name. watch is -1 if it could
// not be watched.
type entry struct {
	watch int32
	name  string
}

func watchWriters(paths []string) *writers {
	// After an error the descriptor is -1, so that all watches fail, and the writers are unknown.
	fd, _ := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	w := &writers{paths: paths, fd: fd}
	w.update()
	return w
}

// update moves the watches to where the paths lead now, and takes the events that are waiting.
func (w *writers) update() {
	targets := make(map[string]string, len(w.paths))
	for _, path := range w.paths {
		target, err := filepath.EvalSymlinks(path)
		if err != nil {
			target = path
		}
		targets[path] = target
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.states
	w.entries, w.states = make(map[string][2]entry), make(map[entry]writerState)
	inUse := make(map[int32]bool)
	for path, target := range targets {
		w.entries[path] = [2]entry{
			{w.watch(filepath.Dir(target)), filepath.Base(target)}, {w.watch(target), ""},
		}
		for _, e := range w.entries[path] {
			w.states[e], inUse[e.watch] = before[e], true
		}
	}
	for e := range before {
		if !inUse[e.watch] {
			// This fails if the file is gone, which has ended the watch.
			_, _ = unix.InotifyRmWatch(w.fd, uint32(e.watch)) //nolint:gosec // -1 fails too
		}
	}
	w.readEvents()
}

// watch returns the same number as long as the path leads to the same file, or -1.
func (w *writers) watch(path string) int32 {
	watch, _ := unix.InotifyAddWatch(w.fd, path, unix.IN_CREATE|unix.IN_MODIFY|unix.IN_CLOSE_WRITE|
		unix.IN_MOVED_TO|unix.IN_MOVED_FROM|unix.IN_DELETE|unix.IN_EXCL_UNLINK)
	return int32(watch) //nolint:gosec // the kernel has returned an int32
}

func (w *writers) readEvents() {
	var buf [4096]byte
	for {
		n, err := unix.Read(w.fd, buf[:])
		if err != nil { // there are no more
			return
		}
		for rest := buf[:n]; len(rest) > 0; {
			field := func(i int) uint32 { return binary.NativeEndian.Uint32(rest[4*i:]) }
			end := unix.SizeofInotifyEvent + field(3)
			name := bytes.TrimRight(rest[unix.SizeofInotifyEvent:end], "\x00")
			w.note(entry{int32(field(0)), string(name)}, field(1)) //nolint:gosec // it is an int32
			rest = rest[end:]
		}
	}
}

func (w *writers) note(e entry, mask uint32) {
	_, isWatched := w.states[e]
	switch {
	case mask&unix.IN_Q_OVERFLOW != 0: // the event of a close may be missing
		for e := range w.states {
			w.states[e] = unknown
		}
	case !isWatched:
	case mask&unix.IN_MODIFY != 0:
		w.states[e] = writing
	case mask&unix.IN_CLOSE_WRITE != 0:
		w.states[e] = closed
	case mask&unix.IN_MOVED_TO != 0:
		w.states[e] = renamed
	case mask&unix.IN_CREATE != 0:
		w.states[e] = created
	default:
		w.states[e] = unknown
	}
}

// created is the state of a new name that has not been written to. It becomes another one in
// stateOf.
const created = renamed + 1

// stateOf returns what was known about the writer of a file at the last update.
func (w *writers) stateOf(path string) writerState {
	w.mu.Lock()
	states := []writerState{w.states[w.entries[path][0]], w.states[w.entries[path][1]]}
	w.mu.Unlock()
	switch {
	case states[0] == created && isEmpty(path):
		return writing
	case slices.Contains(states, writing):
		// No close follows if the size or the time of the file was set through its path.
		if askKernel(path) == closed {
			return closed
		}
		return writing
	case slices.Contains(states, closed):
		return closed
	}
	// The writer may have started before there was a watch, as in a directory that is new.
	state := askKernel(path)
	if state != writing && states[0] == renamed {
		return renamed
	}
	return state
}

// isEmpty tells a new file from a new hard link, which nobody closes.
func isEmpty(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Size() == 0
}

// forgetFinished forgets the writers that have finished, because they say nothing about the next
// change, which inotify may not see.
func (w *writers) forgetFinished() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for e, state := range w.states {
		if state == closed || state == renamed {
			w.states[e] = unknown
		}
	}
}

func (w *writers) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = unix.Close(w.fd) // nothing was written
	w.fd = -1
}

// askKernel finds out whether any process has a file open for writing, by asking for a read lease
// and giving it back at once. Only the owner of the file and root may do that.
func askKernel(path string) writerState {
	f := openRegular(path)
	if f == nil {
		return unknown
	}
	defer func() { _ = f.Close() }() // nothing was written
	if !isLocal(f) {
		return unknown
	}
	switch _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK); {
	case errors.Is(err, unix.EAGAIN):
		return writing
	case err != nil:
		return unknown
	}
	_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // Close ends the lease otherwise
	return closed
}

// isLocal reports whether the kernel knows all writers of a file. On a network file system, a lease
// is also refused for other reasons.
func isLocal(f *os.File) bool {
	const zfsMagic = 0x2fc12fc1
	var fs unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &fs) != nil { //nolint:gosec // a descriptor is small
		return false
	}
	switch uint32(fs.Type) { //nolint:gosec // the numbers have 32 bits
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC,
		unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC, zfsMagic:
		return true
	}
	return false
}

// openRegular returns nil unless the path leads to a regular file that can be read. Opening a pipe
// would affect its writer.
func openRegular(path string) *os.File {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path) //nolint:gosec // the operator has named the file
	if err != nil {
		return nil
	}
	return f
}

// stat returns nil if the file cannot be read. It opens the file, because NFS otherwise answers
// from its cache for up to a minute.
func stat(path string) os.FileInfo {
	f := openRegular(path)
	if f == nil {
		return nil
	}
	defer func() { _ = f.Close() }() // nothing was written
	info, err := f.Stat()
	if err != nil {
		return nil
	}
	return info
}

// hasSameChangeTime notices a writer that restores the time of modification, as cp -p does.
func hasSameChangeTime(a, b os.FileInfo) bool {
	return a.Sys().(*syscall.Stat_t).Ctim == b.Sys().(*syscall.Stat_t).Ctim
}

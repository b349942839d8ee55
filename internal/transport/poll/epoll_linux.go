package poll

import (
	"os"
	"syscall"
	"time"
	"unsafe"
)

const (
	edgeTriggered = 1 << 31
	// readEvents are reported once for each arrival.
	readEvents = syscall.EPOLLIN | syscall.EPOLLPRI | syscall.EPOLLRDHUP | edgeTriggered
	// unusualEvents are those after which a short read does not prove that nothing is left: the end
	// of the stream, an error, urgent data.
	unusualEvents = syscall.EPOLLPRI | syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
)

// epoll is an epoll instance. The Go runtime waits for it like for a socket, so a goroutine that
// waits holds neither a thread nor a processor. One goroutine at a time calls ready or wait.
type epoll struct {
	fd   int
	file *os.File
	raw  syscall.RawConn
	bell int // an eventfd in the instance, which ends a wait

	events [256]syscall.EpollEvent
	n      int
	yield  bool
	slept  bool
	try    func(uintptr) bool
}

func (e *epoll) open() (err error) {
	e.fd, err = syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("epoll_create1", err)
	}
	_ = syscall.SetNonblock(e.fd, true) // the runtime polls only such files; checked below
	e.file = os.NewFile(uintptr(e.fd), "epoll")
	e.try = e.tryWait
	bell, _, errno := syscall.RawSyscall(syscall.SYS_EVENTFD2, 0,
		syscall.O_CLOEXEC|syscall.O_NONBLOCK, 0)
	if errno != 0 {
		_ = e.file.Close()
		return os.NewSyscallError("eventfd2", errno)
	}
	e.bell = int(bell)
	err = e.control(syscall.EPOLL_CTL_ADD, e.bell, syscall.EPOLLIN|edgeTriggered)
	if err == nil {
		err = e.file.SetDeadline(time.Time{}) // fails if the runtime cannot poll the file
	}
	if err == nil {
		e.raw, err = e.file.SyscallConn()
	}
	if err != nil {
		e.close()
	}
	return err
}

func (e *epoll) close() {
	_, _ = e.file.Close(), syscall.Close(e.bell) // neither has data to lose
}

func (e *epoll) control(op, fd int, events uint32) error {
	event := syscall.EpollEvent{Events: events, Fd: int32(fd)} //nolint:gosec // a descriptor
	return os.NewSyscallError("epoll_ctl", syscall.EpollCtl(e.fd, op, fd, &event))
}

// ring ends the present or the next wait. Any goroutine may call it.
func (e *epoll) ring() {
	one := uint64(1)
	// It fails only after 2^64 calls.
	_, _, _ = syscall.RawSyscall(syscall.SYS_WRITE, uintptr(e.bell),
		uintptr(unsafe.Pointer(&one)), 8) //nolint:gosec // as in package syscall
}

// ready returns the events that have happened, without waiting.
func (e *epoll) ready() []syscall.EpollEvent {
	n, _, errno := syscall.RawSyscall6(syscall.SYS_EPOLL_PWAIT, uintptr(e.fd),
		uintptr(unsafe.Pointer(&e.events)), //nolint:gosec // as in package syscall
		uintptr(len(e.events)), 0, 0, 0)
	if errno != 0 { // only a call that waits is interrupted, and the arguments are valid
		return nil
	}
	return e.events[:n]
}

// wait waits for events. With yield, it lets the goroutines run that are ready or whose own sockets
// are, and then returns at once. runtime.Gosched would not make the runtime look at those sockets.
func (e *epoll) wait(yield bool) (events []syscall.EpollEvent, slept bool) {
	e.n = 0
	e.yield = yield
	e.slept = false
	_ = e.raw.Read(e.try) // the file is open and has no deadline
	return e.events[:e.n], e.slept
}

// tryWait returns false if the runtime must wait and call it again.
func (e *epoll) tryWait(uintptr) bool {
	if e.yield {
		e.yield = false
		e.ring()
	} else {
		e.n = len(e.ready())
		if e.n > 0 {
			return true
		}
	}
	e.slept = true
	return false
}

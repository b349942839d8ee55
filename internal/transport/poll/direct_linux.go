//go:build !386 && !race && !msan

package poll

import (
	"net"
	"syscall"
	"unsafe"
)

// Receive and Send are system calls on sockets that never block, even if the program has changed
// the mode of the socket. So they need not tell the runtime that they may block, as those of
// package syscall do. When many connections are busy, the runtime would often take such a call for
// a blocked one, and continue with another thread. That cost a few percent of the processor time.

// Receive reads from a socket without blocking.
func Receive(fd uintptr, b []byte) (int, error) { return direct(syscall.SYS_RECVFROM, fd, b, 0) }

// Send writes to a socket without blocking.
func Send(fd uintptr, b []byte) (int, error) {
	return direct(syscall.SYS_SENDTO, fd, b, syscall.MSG_NOSIGNAL)
}

func direct(call, fd uintptr, b []byte, flags uintptr) (int, error) {
	n, _, errno := syscall.RawSyscall6(call, fd,
		uintptr(unsafe.Pointer(unsafe.SliceData(b))), //nolint:gosec // as in package syscall
		uintptr(len(b)), flags|syscall.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// messageHeader is the kernel's struct user_msghdr. That of package syscall has different types on
// each architecture.
type messageHeader struct {
	_       uintptr // name
	_       int32   // its length
	parts   *syscall.Iovec
	count   int
	_, _, _ uintptr // control data, its length, flags
}

// TryWriteBuffers implements BuffersWriter.
func (s *socket) TryWriteBuffers(bufs [][]byte) (int, error) {
	var parts [MaxBuffers]syscall.Iovec
	for i, b := range bufs {
		parts[i].Base = unsafe.SliceData(b)
		parts[i].SetLen(len(b))
	}
	header := messageHeader{parts: &parts[0], count: len(bufs)}
	if !s.use() {
		return 0, s.failed("write", net.ErrClosed)
	}
	n, _, errno := syscall.RawSyscall(syscall.SYS_SENDMSG, uintptr(s.fd),
		uintptr(unsafe.Pointer(&header)), //nolint:gosec // as in package syscall
		syscall.MSG_NOSIGNAL|syscall.MSG_DONTWAIT)
	s.release()
	switch errno {
	case 0:
		return int(n), nil
	case syscall.EAGAIN:
		return 0, nil
	}
	return 0, s.failed("write", errno)
}

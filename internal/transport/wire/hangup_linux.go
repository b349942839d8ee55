package wire

import (
	"net"
	"syscall"
)

// The states of TCP in which the peer sends no more.
const (
	tcpClose     = 7
	tcpCloseWait = 8
)

// HasHungUp reports whether the TCP connection below nc is known to be closed, at least by its
// peer. There may still be bytes to read.
func HasHungUp(nc net.Conn) (closed bool) {
	s := socketOf(nc)
	if s == nil {
		return false
	}
	err := s.Control(func(fd uintptr) {
		// This reads the first four bytes of the answer, which starts with the state.
		info, err := syscall.GetsockoptInet4Addr(int(fd), syscall.IPPROTO_TCP, syscall.TCP_INFO)
		closed = err == nil && (info[0] == tcpClose || info[0] == tcpCloseWait)
	})
	return closed || err != nil
}

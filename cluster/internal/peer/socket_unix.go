//go:build unix

package peer

import (
	"cmp"
	"errors"
	"io"
	"net"
	"syscall"

	"github.com/shoalmq/shoal/internal/poll"
)

// socket reads and writes a TCP connection with the cheaper system calls of package poll. One
// goroutine may read while another one writes.
type socket struct {
	conn    syscall.RawConn
	in, out transfer
}

// transfer has the argument and the results of a system call. try is a field so that it is not
// allocated for each call.
type transfer struct {
	try func(fd uintptr) (done bool)
	b   []byte
	n   int
	err error
}

// socketOf returns nil if c is not a TCP connection, or has TLS.
func socketOf(c net.Conn) *socket {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return nil
	}
	conn, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	s := &socket{conn: conn}
	s.in.try = func(fd uintptr) bool {
		for s.in.err = syscall.EINTR; errors.Is(s.in.err, syscall.EINTR); {
			s.in.n, s.in.err = poll.Receive(fd, s.in.b)
		}
		return !errors.Is(s.in.err, syscall.EAGAIN)
	}
	s.out.try = func(fd uintptr) bool {
		s.out.n, _ = poll.Send(fd, s.out.b)
		return true
	}
	return s
}

func (s *socket) read(b []byte) (int, error) {
	s.in.b = b
	err := s.conn.Read(s.in.try)
	s.in.b = nil
	if err := cmp.Or(err, s.in.err); err != nil {
		return 0, err
	}
	if s.in.n == 0 {
		return 0, io.EOF
	}
	return s.in.n, nil
}

// tryWrite writes as much as it can without waiting. The write of the rest reports any error.
func (s *socket) tryWrite(b []byte) int {
	s.out.b, s.out.n = b, 0
	_ = s.conn.Write(s.out.try)
	s.out.b = nil
	return max(s.out.n, 0)
}

//go:build unix

package listen

import (
	"errors"
	"math"
	"net"
	"syscall"
)

// FileLimit returns how many files the process may open, or 0 if that is not known. It is read each
// time, because an operator can raise it while the process runs.
func FileLimit() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return 0
	}
	return int(min(limit.Cur, math.MaxInt32))
}

// AwaitData returns when a read from c would not block. It takes nothing from c.
func AwaitData(c *net.TCPConn) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Read(func(fd uintptr) bool {
		_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
		return !errors.Is(err, syscall.EAGAIN)
	})
}

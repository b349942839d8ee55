//go:build unix

package limits

import (
	"errors"
	"math"
	"syscall"
)

// lowestFreeFile returns the descriptor that the next file would get, or 0 if that is not known.
func lowestFreeFile() int {
	fd, err := syscall.Open("/dev/null", syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	switch {
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
		return math.MaxInt32
	case err != nil: // a sandbox may have no /dev
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
		fd, err = syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
		if err != nil {
			return 0
		}
	}
	_ = syscall.Close(fd) // nothing was written
	return fd
}

package clock

import (
	"syscall"
	"time"
	"unsafe"
)

// clockBoottime is CLOCK_BOOTTIME. Package syscall has neither it nor clock_gettime, and the root
// package does not link golang.org/x/sys.
const clockBoottime = 7

// sinceBoot returns the time since the machine has booted, including suspends.
func sinceBoot() (_ time.Duration, ok bool) {
	var t syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime,
		uintptr(unsafe.Pointer(&t)), 0) //nolint:gosec // the kernel fills t during the call
	return time.Duration(t.Nano()), errno == 0
}

package memory

import (
	"encoding/binary"
	"syscall"
)

// systemSize returns the bytes of the machine's memory, or 0.
func systemSize() uint64 {
	value, _ := syscall.Sysctl("hw.memsize") // empty after an error
	var number [8]byte                       // Sysctl cuts off a last byte of zero
	copy(number[:], value)
	return binary.NativeEndian.Uint64(number[:])
}

//go:build !unix

package listen

import (
	"net"
)

// FileLimit returns 0, because the system has no such limit.
func FileLimit() int { return 0 }

// AwaitData returns at once, since this system has no limit of descriptors to protect.
func AwaitData(*net.TCPConn) error { return nil }

//go:build !unix

package pending

import (
	"math"
	"net"
)

func fileLimit() int { return math.MaxInt32 }

// AwaitData returns at once, since this system has no limit of descriptors to protect.
func AwaitData(*net.TCPConn) error { return nil }

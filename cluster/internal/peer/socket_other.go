//go:build !unix

package peer

import (
	"errors"
	"net"
)

// socket does not exist on this system.
type socket struct{}

func socketOf(net.Conn) *socket { return nil }

func (*socket) read([]byte) (int, error) { return 0, errors.ErrUnsupported }

func (*socket) tryWrite([]byte) int { return 0 }

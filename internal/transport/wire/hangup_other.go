//go:build !linux

package wire

import "net"

// HasHungUp returns false, because that is not known on this system.
func HasHungUp(net.Conn) bool { return false }

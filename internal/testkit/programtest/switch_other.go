//go:build !linux

package programtest

import (
	"context"
	"errors"
	"net"
	"os/exec"
	"testing"
	"time"
)

// Switch is a simulated network of hosts. It requires Linux.
type Switch struct{}

// StartSwitch returns nil, because this system is not Linux.
func StartSwitch(testing.TB, int, uint64) *Switch { return nil }

// IP returns the IP address of a host.
func (*Switch) IP(int) string { return "" }

// Command returns a command that runs a program on a host.
func (*Switch) Command(_ int, path string, args ...string) *exec.Cmd {
	return exec.Command(path, args...)
}

// DialContext opens a connection from a host.
func (*Switch) DialContext(context.Context, int, string) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

// Cut interrupts the link from one host to another, or repairs it.
func (*Switch) Cut(int, int, bool) {}

// Delay sets the delay of packets from one host to another.
func (*Switch) Delay(int, int, time.Duration) {}

// Loss sets the share of packets from one host to another that are lost, from 0 to 1.
func (*Switch) Loss(int, int, float64) {}

// Reset resets all TCP connections on which one host sends data to another within the next 300 ms.
func (*Switch) Reset(int, int) {}

// Listen is not supported on this system.
func (*Switch) Listen(int, string) (net.Listener, error) { return nil, net.ErrClosed }

// Package testports reserves ports for tests that start servers.
package testports

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"

	"github.com/gofrs/flock"
)

// Reserve returns n different ports that are free on 127.0.0.1, for TCP and UDP, for servers whose
// ports must be configured. The ports are outside the range of ephemeral ports, so no outgoing
// connection uses them. No other test that uses this package gets them before this test has ended.
func Reserve(t testing.TB, n int) []int {
	t.Helper()
	first, last := outsideEphemeral()
	var ports []int
	for tries := 0; len(ports) < n; tries++ {
		if tries == 1000+10*n {
			t.Fatalf("found %d of %d free ports from %d to %d", len(ports), n, first, last)
		}
		port := first + rand.IntN(last-first+1)
		unlock, ok := lock(t, port)
		if !ok {
			continue
		}
		if !Free(port) {
			unlock()
			continue
		}
		t.Cleanup(unlock)
		ports = append(ports, port)
	}
	return ports
}

// Free reports whether a port is free on 127.0.0.1, for TCP and UDP.
func Free(port int) bool {
	// No process may start meanwhile. It would have a copy of the socket until its exec, and so
	// keep the port in use. On some other systems, package net takes this lock itself.
	if runtime.GOOS == "linux" {
		awaitFirstFork()
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	l, err := net.Listen("tcp", address)
	if err != nil {
		return false
	}
	defer func() { _ = l.Close() }()
	pc, err := net.ListenPacket("udp", address)
	if err != nil {
		return false
	}
	return pc.Close() == nil
}

// awaitFirstFork returns when package os has tested its use of pidfd. It does that once, with a
// child process and without ForkLock.
func awaitFirstFork() {
	if self, err := os.FindProcess(os.Getpid()); err == nil {
		_ = self.Release() // it only closes the pidfd
	}
}

// outsideEphemeral returns the larger of the two port ranges below and above the ephemeral ports.
func outsideEphemeral() (first, last int) {
	low, high := 32768, 60999 // Linux's default
	if text, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range"); err == nil {
		_, _ = fmt.Sscan(string(text), &low, &high) // if this fails, the defaults remain
	}
	const least, most = 10_000, 65_535
	if low-least > most-high {
		return least, low - 1
	}
	if high >= most-100 { // nearly all ports are ephemeral
		return 2000, least
	}
	return high + 1, most
}

// lock reserves a port until this process ends or calls unlock. Tests in this process do not get it
// either, because each call opens the file anew.
func lock(t testing.TB, port int) (unlock func(), ok bool) {
	t.Helper()
	dir := filepath.Join(os.TempDir(), "shoal-test-ports")
	if err := os.MkdirAll(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	f := flock.New(filepath.Join(dir, strconv.Itoa(port)), flock.SetPermissions(0o666))
	if ok, _ := f.TryLock(); !ok { // with an error, the file belongs to another user
		return nil, false
	}
	return func() { _ = f.Close() }, true
}

//go:build integration

package realclientstest

import (
	"io"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// uplink passes connections on to a broker while it is open. At first it is not.
type uplink struct {
	at endpoint

	mu     sync.Mutex
	isOpen bool
	conns  []net.Conn // both ends of all connections that were passed on
}

func newUplink(t *testing.T, to endpoint) *uplink {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	u := &uplink{at: endpoint{tcp: l.Addr().String()}}
	var wg sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close()
		u.cut()
		wg.Wait()
	})
	pass := func(from, to net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	wg.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := new(net.Dialer).DialContext(t.Context(), "tcp", to.tcp)
			if err != nil || !u.add(in, out) {
				_ = in.Close()
				continue
			}
			wg.Go(func() { pass(in, out) })
			wg.Go(func() { pass(out, in) })
		}
	})
	return u
}

// add records a connection. If the uplink is cut, it closes out and returns false.
func (u *uplink) add(in, out net.Conn) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.isOpen {
		_ = out.Close()
		return false
	}
	u.conns = append(u.conns, in, out)
	return true
}

func (u *uplink) open() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.isOpen = true
}

func (u *uplink) cut() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.isOpen = false
	for _, c := range u.conns {
		_ = c.Close()
	}
}

// connections returns how many connections were passed on.
func (u *uplink) connections() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.conns) / 2
}

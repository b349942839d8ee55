//go:build integration

package outagetest

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// A failure is one of these, or the status with which a router answers in any protocol.
const (
	works   = ""
	refused = "refused"
	reset   = "reset"
	hangs   = "hang"
)

var failures = []string{refused, reset, hangs, "404", "500", "503"}

// router stands between the broker and a server, and fails in its place.
type router struct {
	t       *testing.T
	addr    string
	running sync.WaitGroup

	mu       sync.Mutex
	target   string
	failure  string
	listener net.Listener // nil while connections are refused
	conns    map[net.Conn]bool
}

func newRouter(t *testing.T) *router {
	r := &router{t: t, conns: make(map[net.Conn]bool)}
	r.addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(testports.Reserve(t, 1)[0]))
	r.set(works)
	t.Cleanup(func() {
		r.set(refused)
		r.running.Wait()
	})
	return r
}

// leadTo sets the address of the server, and returns that of the router.
func (r *router) leadTo(target string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.target = target
	return r.addr
}

// set starts or ends a failure. The open connections are reset, except when they start to hang.
func (r *router) set(failure string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = failure
	if failure != hangs {
		for c := range r.conns {
			abort(c)
		}
		clear(r.conns)
	}
	switch {
	case failure == refused && r.listener != nil:
		_ = r.listener.Close()
		r.listener = nil
	case failure != refused && r.listener == nil:
		l, err := net.Listen("tcp", r.addr)
		require.NoError(r.t, err)
		r.listener = l
		r.running.Go(func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				r.running.Go(func() { r.serve(c) })
			}
		})
	}
}

func abort(c net.Conn) {
	_ = c.(*net.TCPConn).SetLinger(0)
	_ = c.Close()
}

func (r *router) serve(c net.Conn) {
	r.mu.Lock()
	failure, target := r.failure, r.target
	r.conns[c] = true
	r.mu.Unlock()
	switch failure {
	case works:
		server, err := net.Dial("tcp", target)
		if err != nil {
			abort(c)
			return
		}
		r.running.Go(func() { r.pass(server, c) })
		r.pass(c, server)
	case refused, reset:
		abort(c)
	case hangs:
		_, _ = io.Copy(io.Discard, c)
	default:
		status, _ := strconv.Atoi(failure)
		_, _ = c.Read(make([]byte, 64<<10))
		fmt.Fprintf(c, "HTTP/1.1 %d %s\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
			status, http.StatusText(status))
		_ = c.(*net.TCPConn).CloseWrite()
		_, _ = io.Copy(io.Discard, c)
		_ = c.Close()
	}
}

// pass copies one direction, and discards what comes while the router hangs.
func (r *router) pass(to, from net.Conn) {
	defer to.Close()
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		r.mu.Lock()
		if r.failure == hangs {
			n = 0
		}
		r.mu.Unlock()
		if _, failed := to.Write(buf[:n]); failed != nil || err != nil {
			return
		}
	}
}

package testservers

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// Endpoint is an address that passes each new connection to the server that is its target then,
// as a Kubernetes Service does. Connections stay with the server that they have.
type Endpoint struct {
	listener net.Listener
	target   atomic.Pointer[Server]
	running  sync.WaitGroup
}

// NewEndpoint returns an Endpoint on the host of its first target.
func NewEndpoint(t testing.TB, target *Server) *Endpoint {
	t.Helper()
	listen := target.host.Listen
	if listen == nil {
		listen = func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	}
	l, err := listen(net.JoinHostPort(target.host.ip(), "0"))
	if err != nil {
		t.Fatal(err)
	}
	e := &Endpoint{listener: l}
	e.target.Store(target)
	e.running.Go(e.accept)
	t.Cleanup(func() {
		_ = l.Close()
		e.running.Wait()
	})
	return e
}

// Addr returns the address of the Endpoint.
func (e *Endpoint) Addr() *net.TCPAddr { return e.listener.Addr().(*net.TCPAddr) }

// LeadTo sets the target of new connections.
func (e *Endpoint) LeadTo(target *Server) { e.target.Store(target) }

// accept runs until the listener is closed, and then closes all connections.
func (e *Endpoint) accept() {
	var open sync.Map
	defer open.Range(func(conn, _ any) bool {
		_ = conn.(net.Conn).Close()
		return true
	})
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // it ends when either side does
		_ = to.Close()
		open.Delete(to)
	}
	for {
		in, err := e.listener.Accept()
		if err != nil {
			return
		}
		out, err := e.target.Load().dial()
		if err != nil {
			_ = in.Close()
			continue
		}
		open.Store(in, nil)
		open.Store(out, nil)
		e.running.Go(func() { pass(in, out) })
		e.running.Go(func() { pass(out, in) })
	}
}

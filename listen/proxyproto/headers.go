package proxyproto

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/pires/go-proxyproto"

	"github.com/shoalmq/shoal/internal/transport/pending"
)

// headers is a listener that reads the header of each connection before Accept returns the
// connection. Otherwise RemoteAddr would have to wait for the header.
type headers struct {
	net.Listener
	conns   chan net.Conn
	closed  chan struct{}
	waiting pending.Limit      // the connections whose header has not arrived yet
	stop    context.CancelFunc // ends the wait for room among these
	running sync.WaitGroup
	once    sync.Once
	errs    chan error // of inner.Accept
}

func readHeaders(inner net.Listener) net.Listener {
	h := &headers{
		Listener: inner, conns: make(chan net.Conn), closed: make(chan struct{}),
		errs: make(chan error),
	}
	ctx, stop := context.WithCancel(context.Background())
	h.stop = stop
	h.running.Go(func() { h.accept(ctx) })
	return h
}

// accept runs until Close is called. It passes errors to Accept, whose caller decides whether and
// when to try again.
func (h *headers) accept(ctx context.Context) {
	for {
		c, err := h.Listener.Accept()
		if err != nil {
			select {
			case h.errs <- err:
				continue
			case <-h.closed:
				return
			}
		}
		h.waiting.Add(ctx, c)
		h.running.Go(func() { h.pass(c) })
	}
}

// pass passes a connection to Accept after its header has arrived.
func (h *headers) pass(c net.Conn) {
	defer h.waiting.Remove(c)
	if p, ok := c.(*proxyproto.Conn); ok && p.ProxyHeader() == nil {
		// The header is missing or invalid.
		_ = c.Close()
		return
	}
	h.waiting.SetBusy(c, true)
	select {
	case h.conns <- c:
	case <-h.closed:
		_ = c.Close()
	}
}

// Accept implements net.Listener.
func (h *headers) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.closed:
		return nil, net.ErrClosed
	case err := <-h.errs:
		return nil, err
	}
}

// Close implements net.Listener. Accepted connections remain open. It waits for headers that are
// being received, for headerTimeout at most.
func (h *headers) Close() (err error) {
	h.once.Do(func() {
		close(h.closed)
		h.stop()
		err = h.Listener.Close()
		h.running.Wait()
	})
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

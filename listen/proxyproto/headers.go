package proxyproto

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// headers is a listener that reads the header of each connection before Accept returns the
// connection. Otherwise RemoteAddr would have to wait for the header.
type headers struct {
	net.Listener
	conns   chan net.Conn
	closed  chan struct{}
	waiting listen.Pending     // the connections whose header has not arrived yet
	stop    context.CancelFunc // ends the wait for room among these
	running sync.WaitGroup
	once    sync.Once
	errs    chan error // of inner.Accept
	report  atomic.Pointer[listen.FailureFunc]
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
		h.reportHeader(p)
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

// ReportFailures sets the function with which the broker logs headers that are missing or invalid.
func (h *headers) ReportFailures(f listen.FailureFunc) { h.report.Store(&f) }

// reportHeader reports a connection without a valid header, unless it is a health check.
func (h *headers) reportHeader(c *proxyproto.Conn) {
	report := h.report.Load()
	if report == nil {
		return
	}
	_, err := c.Read(nil) // returns the error of the header
	_, isOfSocket := errors.AsType[*net.OpError](err)
	if isOfSocket || errors.Is(err, proxyproto.ErrNoProxyProtocol) && hasLeft(c.Raw()) {
		return
	}
	(*report)(metrics.FailedProtocolError, c.Raw().RemoteAddr().String(),
		fmt.Errorf("this address is a trusted proxy, but it has sent no valid PROXY header: %w", err))
}

// hasLeft reports whether the other end has closed a connection. The health checks of load
// balancers do that without sending anything, for which the library has no error of its own.
func hasLeft(c net.Conn) bool {
	_ = c.SetReadDeadline(time.Now().Add(50 * time.Millisecond)) // if it is closed, Read says so
	_, err := c.Read(make([]byte, 1))
	return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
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

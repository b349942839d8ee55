package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/transport/listen"
)

const (
	handshakeTimeout = 5 * time.Second
	// warnInterval is the shortest time between two log lines about refused connections.
	warnInterval = 10 * time.Second
)

// A Handshaker secures a new connection, and logs why it refuses one. After an error, the caller
// closes raw. The methods may be called concurrently.
type Handshaker interface {
	Client(ctx context.Context, raw net.Conn) (net.Conn, error)
	Server(ctx context.Context, raw net.Conn) (net.Conn, error)
}

// warnLimiter limits how often refused connections are logged. The zero value is ready for use.
type warnLimiter struct{ last atomic.Int64 }

// level returns Warn at most once every warnInterval, and otherwise Debug.
func (t *warnLimiter) level() slog.Level {
	now := time.Now().UnixNano()
	last := t.last.Load()
	if (last == 0 || now-last >= int64(warnInterval)) && t.last.CompareAndSwap(last, now) {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// TLSDialer returns a function that connects with next and shows the certificate of this node. The
// function may be called concurrently.
func TLSDialer(h Handshaker,
	next func(ctx context.Context, addr string) (net.Conn, error)) func(context.Context,
	string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		raw, err := next(ctx, addr)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
		defer cancel()
		c, err := h.Client(ctx, raw)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("TLS with %s: %w", addr, err), raw.Close())
		}
		return c, nil
	}
}

// listener accepts only connections that have shown a valid certificate.
type listener struct {
	net.Listener
	serve func(ctx context.Context, raw net.Conn) (net.Conn, error)

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	limit  listen.Pending // of the handshakes in progress
	conns  chan net.Conn
}

// ListenTLS returns a listener for the connections of l that have shown a valid certificate. Close
// closes l and waits for handshakes in progress.
func ListenTLS(l net.Listener, h Handshaker) net.Listener { return newListener(l, h.Server) }

func newListener(l net.Listener,
	serve func(context.Context, net.Conn) (net.Conn, error),
) net.Listener {
	s := &listener{Listener: l, serve: serve, conns: make(chan net.Conn)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.wg.Go(s.run)
	return s
}

func (s *listener) run() {
	for {
		c, err := s.Listener.Accept()
		if err == nil {
			s.limit.Add(s.ctx, c)
			s.wg.Go(func() { s.handshake(c) })
			continue
		}
		if s.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			s.cancel()
			return
		}
		select { // for example if there are no free file descriptors
		case <-time.After(50 * time.Millisecond):
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *listener) handshake(raw net.Conn) {
	ctx, cancel := context.WithTimeout(s.ctx, handshakeTimeout)
	defer cancel()
	defer s.limit.Remove(raw)
	c, err := s.serve(ctx, raw)
	if err != nil {
		_ = raw.Close()
		return
	}
	s.limit.SetBusy(raw, true)
	select {
	case s.conns <- c:
	case <-s.ctx.Done():
		_ = raw.Close()
	}
}

// Accept implements net.Listener.
func (s *listener) Accept() (net.Conn, error) {
	select {
	case c := <-s.conns:
		return c, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It may be called twice.
func (s *listener) Close() error {
	s.cancel()
	err := s.Listener.Close()
	s.wg.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

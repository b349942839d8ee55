package secure

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	handshakeTimeout = 5 * time.Second
	// maxHandshakes is the maximum number of TLS handshakes at a time. More connections wait to be
	// accepted.
	maxHandshakes = 64
	// warnInterval is the shortest time between two log lines about refused connections.
	warnInterval = 10 * time.Second
)

// ServerConfig returns the configuration of the accepting side. A caller must show a certificate
// for the name of the nodes that is signed by the same authorities. A client certificate of the
// same authorities is not sufficient.
func ServerConfig(cfg *tls.Config) *tls.Config {
	server := cfg.Clone()
	server.ClientAuth = tls.RequireAndVerifyClientCert
	if server.ClientCAs == nil {
		server.ClientCAs = cfg.RootCAs
	}
	also := cfg.VerifyConnection
	server.VerifyConnection = func(state tls.ConnectionState) error {
		if err := state.PeerCertificates[0].VerifyHostname(cfg.ServerName); err != nil {
			return fmt.Errorf("the certificate is not one of a node: %w", err)
		}
		if also != nil {
			return also(state)
		}
		return nil
	}
	return server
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

// Dialer returns a function that connects with next and shows the certificate of this node. The
// function may be called concurrently.
func Dialer(cfg *tls.Config, log *slog.Logger,
	next func(ctx context.Context, addr string) (net.Conn, error)) func(context.Context,
	string) (net.Conn, error) {
	refused := new(warnLimiter)
	return func(ctx context.Context, addr string) (net.Conn, error) {
		raw, err := next(ctx, addr)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
		defer cancel()
		c := tls.Client(raw, cfg)
		if err := c.HandshakeContext(ctx); err != nil {
			log.Log(ctx, refused.level(),
				"a node that does not show a valid certificate is not talked to", "address", addr,
				"error", err)
			return nil, errors.Join(fmt.Errorf("TLS with %s: %w", addr, err), raw.Close())
		}
		return c, nil
	}
}

// listener accepts only connections that have shown a valid certificate.
type listener struct {
	net.Listener
	cfg     *tls.Config
	log     *slog.Logger
	refused warnLimiter

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	places chan struct{}
	conns  chan net.Conn
}

// Listen returns a listener for the connections of l that have shown a valid certificate. cfg must
// come from ServerConfig. Close closes l and waits for handshakes in progress.
func Listen(l net.Listener, cfg *tls.Config, log *slog.Logger) net.Listener {
	s := &listener{
		Listener: l, cfg: cfg, log: log, places: make(chan struct{}, maxHandshakes),
		conns: make(chan net.Conn),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.wg.Go(s.run)
	return s
}

func (s *listener) run() {
	for {
		select {
		case s.places <- struct{}{}:
		case <-s.ctx.Done():
			return
		}
		c, err := s.Listener.Accept()
		if err == nil {
			s.wg.Go(func() {
				defer func() { <-s.places }()
				s.handshake(c)
			})
			continue
		}
		<-s.places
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
	c := tls.Server(raw, s.cfg)
	if err := c.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		if s.ctx.Err() == nil {
			s.log.Log(s.ctx, s.refused.level(),
				"a node that does not show a valid certificate was refused", "address",
				raw.RemoteAddr().String(), "error", err)
		}
		return
	}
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

package engine

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/internal/transport/pipe"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// listener is a listener that the broker accepts connections from.
type listener struct {
	listen.Managed
	name    string // its URL, or the address of a net.Listener of the program
	foreign bool   // created by the program, so that methods of its connections may block
	failure atomic.Pointer[acceptFailure]
	closed  atomic.Bool // by the broker
}

func (l *listener) close() (err error) {
	defer guard.AsError(&err)
	if l.closed.Swap(true) {
		return nil
	}
	return l.Close()
}

// acceptFailure is an error of Accept that is final, or that has lasted for a second.
type acceptFailure struct {
	err error
	at  time.Time
}

// maxAcceptDelay is the longest pause after an error of Accept.
const maxAcceptDelay = time.Second

// failedListener returns an error if a listener accepts no connections. A failure that is not
// repeated has ended: Accept blocks again, and an unready node gets no connection to prove it.
func (b *Broker) failedListener() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.listeners {
		if l.failing() {
			return fmt.Errorf("shoal: the listener %s accepts no connections: %w", l.name,
				l.failure.Load().err)
		}
	}
	return nil
}

func (l *listener) failing() bool {
	f := l.failure.Load()
	return f != nil && (errors.Is(f.err, net.ErrClosed) || time.Since(f.at) < 2*maxAcceptDelay)
}

// ListenerNames returns the names of the open listeners.
func (b *Broker) ListenerNames() (names []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, l := range b.listeners {
		names = append(names, l.name)
	}
	return names
}

// EachListener calls fn for each listener, with whether it accepts connections.
func (b *Broker) EachListener(fn func(l listen.Managed, accepting bool)) {
	b.mu.Lock()
	listeners, closing := b.listeners, b.closing
	b.mu.Unlock()
	for _, l := range listeners {
		fn(l.Managed, !closing && !l.failing())
	}
}

// ServedConn is the listener's name for connections of Broker.ServeConn.
const ServedConn = "served-conn"

// Listen adds a listener while the broker runs, and returns its address.
func (b *Broker) Listen(ctx context.Context, e Endpoint) (net.Addr, error) {
	if err := b.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	l, err := b.bind(ctx, e)
	if err != nil {
		return nil, err
	}
	return l.Addr(), nil
}

// Endpoint is an address to listen on.
type Endpoint struct {
	listen.Endpoint
	TLSConfig *tls.Config // may be nil unless the endpoint uses TLS
}

// Serve serves a connection whose methods, other than Read and Write, do not block.
func (b *Broker) Serve(nc net.Conn, listener string) {
	b.serve(b.cfg.FileReserve.Admit(nc), listener, false)
}

// ServeListener accepts connections from a listener of the program. It closes l if it fails.
func (b *Broker) ServeListener(l net.Listener) error {
	m := listen.Managed{Listener: l}
	if known, ok := l.(*listen.Managed); ok {
		m = *known
	}
	return b.addListener(&listener{Managed: m, name: l.Addr().String(), foreign: true})
}

// CloseListener closes the listener with an address. Its connections stay open.
func (b *Broker) CloseListener(addr net.Addr) error {
	b.mu.Lock()
	i := slices.IndexFunc(b.listeners, func(l *listener) bool {
		return l.Addr().Network() == addr.Network() && l.Addr().String() == addr.String()
	})
	if i < 0 {
		b.mu.Unlock()
		return fmt.Errorf("shoal: CloseListener: the broker does not listen on %s", addr)
	}
	l := b.listeners[i]
	// other goroutines may read the old slice
	b.listeners = slices.Concat(b.listeners[:i], b.listeners[i+1:])
	b.mu.Unlock()
	b.log.Info("listener closed", "address", addr.String(), "listener", l.name)
	return l.close()
}

// ServeConn serves a connection that the program has accepted. It closes nc if it fails.
func (b *Broker) ServeConn(nc net.Conn) error {
	if err := b.checkAccepting(); err != nil {
		return errors.Join(err, nc.Close())
	}
	b.serve(b.cfg.FileReserve.Admit(nc), ServedConn, true)
	return nil
}

// checkAccepting returns an error if the broker accepts no connections, which is before Start and
// after it has begun to drain.
func (b *Broker) checkAccepting() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closing {
		return errs.ErrClosed
	}
	return b.state.check()
}

// Addrs returns the addresses of the listeners, in the order in which they were added.
func (b *Broker) Addrs() []net.Addr {
	b.mu.Lock()
	listeners := b.listeners
	b.mu.Unlock()
	addrs := make([]net.Addr, len(listeners))
	for i, l := range listeners {
		addrs[i] = l.Addr()
	}
	return addrs
}

// bindListeners binds the listeners of WithListen and WithListener.
func (b *Broker) bindListeners(ctx context.Context) error {
	for _, e := range b.cfg.Endpoints {
		if _, err := b.bind(ctx, e); err != nil {
			return err
		}
	}
	for _, l := range b.cfg.Listeners {
		if err := b.ServeListener(l); err != nil {
			return err
		}
	}
	return nil
}

func (b *Broker) bind(ctx context.Context, e Endpoint) (net.Listener, error) {
	e.Wrap = func(l net.Listener) net.Listener { return b.cfg.FileReserve.Listener(b.polled(l)) }
	l, err := e.Listen(ctx, e.TLSConfig)
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w; stop the program that uses it, or choose another port", err)
	}
	if err != nil {
		return nil, fmt.Errorf("shoal: WithListen %q: %w", e.URL, err)
	}
	bound := e.BoundTo(l.Addr())
	m := listen.Managed{Listener: l, URL: e.URL, Reopen: func(ctx context.Context,
	) (net.Listener, error) {
		return bound.Listen(ctx, e.TLSConfig)
	}}
	if e.TLS {
		m.TLS = e.TLSConfig
	}
	return l, b.addListener(&listener{Managed: m, name: e.URL})
}

func (b *Broker) reportHandshakes(l *listener) {
	if r, ok := l.Listener.(listen.Reporter); ok {
		r.ReportFailures(b.HandshakeFailed)
	}
}

// addListener adds a listener, and begins to accept connections if the broker already does.
func (b *Broker) addListener(l *listener) error {
	b.reportHandshakes(l)
	b.switching <- struct{}{}
	defer func() { <-b.switching }()
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.state == stateNew:
		return errors.Join(errs.ErrNotStarted, l.Close())
	case b.state > stateRunning:
		return errors.Join(errs.ErrClosed, l.Close())
	}
	if len(b.listeners) == 0 {
		b.warnOfFileLimit()
	}
	b.listeners = append(slices.Clip(b.listeners), l) // other goroutines may read the old slice
	if b.closing && l.Reopen != nil {
		return l.close() // until Undrain
	}
	if b.accepting {
		b.acceptFrom(l)
	}
	return nil
}

func (b *Broker) warnOfFileLimit() {
	if limit, forClients, low := b.cfg.FileReserve.Check(b.cfg.ConnectionLimits.Broker.Open); low {
		b.log.Warn("the limit of open files is low, so only few clients can connect", "limit", limit,
			"clients_at_most", forClients, "remedy", admission.FileLimitRemedy())
	}
}

// acceptAll begins to accept connections from all listeners.
func (b *Broker) acceptAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.accepting = true
	for _, l := range b.listeners {
		b.acceptFrom(l)
	}
}

// acceptFrom begins to accept connections from one listener. The caller holds b.mu.
func (b *Broker) acceptFrom(l *listener) {
	b.wg.Go(func() { b.accept(l) })
	b.log.Info("listening", "address", l.Addr().String(), "listener", l.name)
}

// acceptsPerTurn is the number of connections after which accept lets the other goroutines run.
// Otherwise a storm would put thousands of handshakes before the heartbeats between the nodes.
const acceptsPerTurn = 16

// accept serves the connections of a listener until it is closed.
func (b *Broker) accept(l *listener) {
	// The broker's own listeners apply the reserve themselves, and QUIC has one socket for all.
	network := l.Addr().Network()
	needsFiles := l.foreign && (strings.HasPrefix(network, "tcp") || network == "unix")
	delay := 5 * time.Millisecond
	for n := 1; ; n++ {
		if n%acceptsPerTurn == 0 {
			runtime.Gosched()
		}
		nc, err := l.guardedAccept()
		if err == nil {
			delay = 5 * time.Millisecond
			if needsFiles {
				nc = b.cfg.FileReserve.Admit(nc)
			}
			b.serve(nc, l.name, l.foreign)
			continue
		}
		if l.closed.Load() || b.Running() != nil {
			return
		}
		final := errors.Is(err, net.ErrClosed)
		if final || delay == maxAcceptDelay {
			l.failure.Store(&acceptFailure{err, time.Now()})
		}
		if final {
			b.log.Error("a listener has ended, so this node is not ready", "listener", l.name,
				"error", err)
			return
		}
		// For example, there may be no free file descriptors. Connections that end free some.
		b.log.Warn("accepting connections failed", "listener", l.name, "error", err)
		select {
		case <-time.After(delay):
			delay = min(2*delay, maxAcceptDelay)
		case <-b.life.Done():
			return
		}
	}
}

// guardedAccept returns an error if a listener of the program panics.
func (l *listener) guardedAccept() (_ net.Conn, err error) {
	defer guard.AsError(&err)
	return l.Accept()
}

// InProcess is the name of the listener for connections of Dial.
const InProcess = "inprocess"

// Dial connects to the broker without using the network. The program speaks MQTT over the
// connection, like any client. The name of the connection's listener is "inprocess".
func (b *Broker) Dial(ctx context.Context) (net.Conn, error) {
	if err := cmp.Or(ctx.Err(), b.AwaitRunning(ctx), b.checkAccepting()); err != nil {
		return nil, err
	}
	client, server := pipe.New(InProcess)
	b.serve(server, InProcess, false)
	return client, nil
}

// serve begins to serve a connection. If foreign is set, methods of nc may block.
func (b *Broker) serve(nc net.Conn, listener string, foreign bool) {
	b.serveConn(NewConn(b, nc, listener), foreign)
}

func (b *Broker) serveConn(c *Conn, foreign bool) {
	nc := c.nc
	b.mu.Lock()
	if b.state != stateRunning || b.closing {
		b.mu.Unlock()
		_ = nc.Close()
		return
	}
	b.conns[c] = struct{}{}
	b.wg.Add()
	b.mu.Unlock()
	if foreign && !c.rd.IsSocket() {
		go func() {
			if b.admit(c) {
				c.run()
			}
		}()
		return
	}
	// Connections are counted in the order in which they were accepted.
	if !b.admit(c) {
		return
	}
	if p, ok := nc.(poll.Conn); ok {
		p.Serve((*turns)(c))
	} else {
		go c.run()
	}
}

// admit counts a new connection, or closes it and returns false.
func (b *Broker) admit(c *Conn) bool {
	if c.begin() {
		if c.local == nil {
			b.counters.Opened()
		}
		return true
	}
	c.markStopped()
	go func() { // closing TLS or WebSocket may block
		_ = c.nc.Close()
		b.forget(c)
	}()
	return false
}

// forget is the last step of a connection.
func (b *Broker) forget(c *Conn) {
	b.mu.Lock()
	delete(b.conns, c)
	b.mu.Unlock()
	b.wg.Done()
}

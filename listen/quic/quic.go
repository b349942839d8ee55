// Package quic has a listener for MQTT over QUIC that is compatible with EMQX and comqtt: the
// client opens one bidirectional stream and speaks MQTT on it. The protocol name in TLS (ALPN)
// is "mqtt".
//
//	l, err := quic.Listen(":14567", tlsConfig, quic.Options{})
//	b, err := shoal.New(shoal.WithListener(l), …)
package quic

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// Options are the options of [Listen]. The zero value has the defaults.
type Options struct {
	// ZeroRTT allows returning clients to send data with their first packet. An attacker who
	// has recorded such data can send it again.
	ZeroRTT bool
	// IdleTimeout closes connections on which nothing arrives for this time, not even an
	// acknowledgement of QUIC. The listener sends a PING of QUIC after half of it.
	//
	// The default is 60 s for clients without a Keep Alive of MQTT. The others may sleep for as
	// long as their Keep Alive allows, unless they have set a shorter idle timeout in QUIC
	// themselves.
	IdleTimeout time.Duration
}

// maxWaiting is the maximum number of connections without a stream.
const maxWaiting = 1024

// streamTimeout is the time in which a client must open its stream.
const streamTimeout = 10 * time.Second

// alpn is the name of the protocol in TLS.
const alpn = "mqtt"

type listener struct {
	inner     *quic.EarlyListener
	transport *quic.Transport
	packets   net.PacketConn
	conns     chan net.Conn
	waiting   chan struct{}
	ctx       context.Context // ends when Close is called, or the socket fails
	cancel    context.CancelCauseFunc
	running   sync.WaitGroup
	once      sync.Once
	err       error

	watchesSilence bool // see silence.go
	report         atomic.Pointer[listen.FailureFunc]

	// users counts the open connections, and the listener until it is closed. They share the
	// socket, which the last one closes.
	users     atomic.Int64
	lingering sync.WaitGroup // closed connections whose last data is on its way
}

// Listen returns a listener on a UDP address. config needs a certificate; its NextProtos are
// ignored.
func Listen(addr string, config *tls.Config, o Options) (net.Listener, error) {
	packets, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, fmt.Errorf("quic: %w", err)
	}
	return listenOn(packets, config, o)
}

func listenOn(packets net.PacketConn, config *tls.Config, o Options) (_ net.Listener, err error) {
	l := &listener{
		packets: packets, watchesSilence: o.IdleTimeout == 0,
		conns: make(chan net.Conn), waiting: make(chan struct{}, maxWaiting),
	}
	l.transport = &quic.Transport{Conn: packets, ConnContext: l.watchHandshake}
	l.inner, err = l.transport.ListenEarly(withALPN(config), &quic.Config{
		MaxIdleTimeout:     cmp.Or(o.IdleTimeout, longestSilence),
		KeepAlivePeriod:    cmp.Or(o.IdleTimeout, defaultIdleTimeout) / 2,
		MaxIncomingStreams: 1, MaxIncomingUniStreams: -1,
		Allow0RTT: o.ZeroRTT, HandshakeIdleTimeout: streamTimeout,
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("quic: %w", err), packets.Close())
	}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	l.users.Store(1)
	l.running.Go(l.accept)
	return l, nil
}

// withALPN returns a copy of config with the name of the protocol and TLS 1.3. This also applies to
// the configurations that config returns for single clients.
func withALPN(config *tls.Config) *tls.Config {
	c := guard.TLS(config)
	c.NextProtos = []string{alpn}
	c.MinVersion = tls.VersionTLS13
	c.MaxVersion = 0
	if get := c.GetConfigForClient; get != nil {
		c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			found, err := get(h)
			if found == nil || err != nil {
				return found, err
			}
			found = found.Clone()
			found.NextProtos = []string{alpn}
			found.MinVersion = tls.VersionTLS13
			found.MaxVersion = 0
			return found, nil
		}
	}
	return c
}

// ReportFailures sets the function with which the broker logs handshakes that fail.
func (l *listener) ReportFailures(f listen.FailureFunc) { l.report.Store(&f) }

// watchHandshake reports a connection that ends by an alert of TLS.
func (l *listener) watchHandshake(
	ctx context.Context, c *quic.ClientInfo,
) (context.Context, error) {
	context.AfterFunc(ctx, func() {
		err, ok := errors.AsType[*quic.TransportError](context.Cause(ctx))
		if f := l.report.Load(); f != nil && ok && err.ErrorCode.IsCryptoError() {
			(*f)(listen.TLSHandshake, c.RemoteAddr.String(), err)
		}
	})
	return ctx, nil
}

func (l *listener) accept() {
	for {
		c, err := l.inner.Accept(l.ctx)
		if err != nil { // it is final, because the library handles temporary errors itself
			l.cancel(fmt.Errorf("quic: %w: %w", net.ErrClosed, err))
			return
		}
		select {
		case l.waiting <- struct{}{}:
			l.running.Go(func() { defer func() { <-l.waiting }(); l.await(c) })
		default:
			_ = c.CloseWithError(1, "too many connections that have sent nothing")
		}
	}
}

// await waits for the stream of a connection, and passes it to Accept.
func (l *listener) await(c *quic.Conn) {
	ctx, cancel := context.WithTimeout(l.ctx, streamTimeout)
	defer cancel()
	s, err := c.AcceptStream(ctx)
	if err != nil {
		_ = c.CloseWithError(1, "no stream")
		return
	}
	l.users.Add(1)
	accepted := &conn{Stream: s, c: c, release: sync.OnceValue(func() error {
		l.lingering.Go(func() {
			select {
			case <-c.Context().Done():
			case <-time.After(lingerTime):
				_ = c.CloseWithError(0, "")
			}
		})
		return l.release()
	})}
	if l.watchesSilence {
		accepted.silence.watch(c)
	}
	context.AfterFunc(c.Context(), func() {
		accepted.silence.stop()
		_ = accepted.release()
	})
	select {
	case l.conns <- accepted:
	case <-l.ctx.Done():
		_ = c.CloseWithError(0, "")
		_ = accepted.release() // it is not the last user, because Close waits for this function
	}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ctx.Done():
		return nil, context.Cause(l.ctx)
	}
}

// Close implements net.Listener. Accepted connections remain open, so that the broker can send
// their clients a DISCONNECT. The port is free when they are closed too.
func (l *listener) Close() error {
	l.once.Do(func() {
		l.cancel(net.ErrClosed)
		l.err = l.inner.Close()
		l.running.Wait()
		l.err = errors.Join(l.err, l.release())
	})
	return l.err
}

// release ends one use of the socket. After the last one, it waits for the last data of the
// connections, and closes the socket.
func (l *listener) release() error {
	if l.users.Add(-1) > 0 {
		return nil
	}
	l.lingering.Wait()
	return errors.Join(l.transport.Close(), l.packets.Close())
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.inner.Addr() }

// conn is the stream of a connection as a net.Conn.
type conn struct {
	*quic.Stream
	c       *quic.Conn
	release func() error // lets the connection linger, and ends its use of the socket
	silence silence
}

func (c *conn) LocalAddr() net.Addr  { return c.c.LocalAddr() }
func (c *conn) RemoteAddr() net.Addr { return c.c.RemoteAddr() }

// ConnectionState returns the TLS state, with which the broker finds the client's certificate.
func (c *conn) ConnectionState() *tls.ConnectionState {
	state := c.c.ConnectionState().TLS
	return &state
}

// Close closes the stream. It leaves the connection to the client to close, for lingerTime at most:
// closing it discards data that has not arrived, and the library does not say when it has.
func (c *conn) Close() error {
	err := c.Stream.Close()
	c.Stream.CancelRead(0)
	return errors.Join(err, c.release())
}

// lingerTime is the time that the last data of a closed connection has to arrive.
const lingerTime = time.Second

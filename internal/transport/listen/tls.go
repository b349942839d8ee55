package listen

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/transport/poll"
)

// tlsListener is that of package tls, except that a poll.Conn stays one, and that records can be
// limited.
type tlsListener struct {
	net.Listener
	config *tls.Config
	// forHTTP: the connections go to an http.Server, which needs a *tls.Conn; see afterHTTP.
	forHTTP bool
}

// ReportFailures implements Reporter for the listener below. The broker reports TLS itself.
func (l *tlsListener) ReportFailures(f FailureFunc) { reportFailures(l.Listener, f) }

// Accept implements net.Listener.
func (l *tlsListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	below, ok := nc.(poll.Conn)
	if !ok {
		r := &blockingRecords{Conn: nc}
		t := tls.Server(r, l.config)
		if l.forHTTP {
			return t, nil
		}
		return &blockingTLS{t, r}, nil
	}
	c := &polledTLS{layer: layer{Conn: below}}
	c.tls = tls.Server((*records)(c), l.config)
	if l.forHTTP {
		return c.tls, nil
	}
	return c, nil
}

// afterHTTP returns the connection for one that was hijacked from an http.Server.
func afterHTTP(nc net.Conn) net.Conn {
	if t, ok := nc.(*tls.Conn); ok {
		switch r := t.NetConn().(type) {
		case *records:
			r.established.Store(true)
			return (*polledTLS)(r)
		case *blockingRecords:
			return &blockingTLS{t, r}
		}
	}
	return nc
}

// polledTLS is the server's side of TLS as a poll.Conn. HandshakeContext must be called first.
type polledTLS struct {
	layer
	tls   *tls.Conn
	state recordState
	// established is set after the handshake, whose reads and writes block.
	established atomic.Bool
	drained     bool // the present TryRead has read all that has arrived
}

// tlsPiece is so small that its records fit into a buffer of the pool.
const tlsPiece = 30 << 10

// HandshakeContext is that of tls.Conn.
func (c *polledTLS) HandshakeContext(ctx context.Context) error {
	defer c.established.Store(true)
	return c.tls.HandshakeContext(ctx)
}

// ConnectionState is that of tls.Conn.
func (c *polledTLS) ConnectionState() tls.ConnectionState { return c.tls.ConnectionState() }

// TryRead implements poll.Conn.
func (c *polledTLS) TryRead(b []byte) (n int, err error) {
	c.drained = false
	for err == nil && n < len(b) {
		var more int
		more, err = c.tls.Read(b[n:])
		n += more
	}
	if n > 0 {
		c.state.arriving = time.Time{}
	}
	if errors.Is(err, wouldBlock{}) {
		return n, c.flushAnswers()
	}
	if n > 0 {
		c.Wake() // the library has more bytes, or returns the error again
		return n, c.flushAnswers()
	}
	return 0, err
}

// Read implements net.Conn.
func (c *polledTLS) Read(b []byte) (int, error) { return read(c, b) }

// TryWrite implements poll.Conn.
func (c *polledTLS) TryWrite(b []byte) (int, error) { return c.tryWrite(c, b, tlsPiece) }

// Write implements net.Conn.
func (c *polledTLS) Write(b []byte) (int, error) { return c.write(c, b, tlsPiece) }

func (c *polledTLS) encode(b []byte) error {
	for piece := range slices.Chunk(b, c.state.piece(tlsPiece)) {
		if _, err := c.tls.Write(piece); err != nil {
			return err
		}
	}
	return nil
}

// RecordArriving implements wire.Records.
func (c *polledTLS) RecordArriving() time.Time { return c.state.arriving }

// CloseWrite sends close_notify if that needs no waiting.
func (c *polledTLS) CloseWrite() error {
	if err := c.tls.CloseWrite(); err != nil {
		return err
	}
	_, err := c.tryFlush()
	return err
}

// Close implements net.Conn.
func (c *polledTLS) Close() error { return c.tls.Close() }

// records is a polledTLS as the connection below its tls.Conn.
type records polledTLS

func (r *records) recordState() *recordState { return &r.state }

// Read implements net.Conn.
func (r *records) Read(b []byte) (int, error) {
	if !r.established.Load() {
		n, err := r.Conn.Read(b)
		r.state.received(b[:n])
		return n, err
	}
	if r.drained {
		return 0, wouldBlock{}
	}
	n, err := r.Conn.TryRead(b)
	r.drained = n < len(b)
	if n == 0 && err == nil {
		return 0, wouldBlock{}
	}
	r.state.arriving = time.Now()
	return n, err
}

// Write implements net.Conn.
func (r *records) Write(b []byte) (int, error) {
	if !r.established.Load() {
		return r.state.write(r.Conn, b)
	}
	r.push(b)
	return len(b), nil
}

// Close implements net.Conn.
func (r *records) Close() error { return r.closeBelow() }

// wouldBlock is a timeout, after which a tls.Conn can continue to read.
type wouldBlock struct{}

func (wouldBlock) Error() string   { return "listen: no more bytes have arrived" }
func (wouldBlock) Timeout() bool   { return true }
func (wouldBlock) Temporary() bool { return true }

package peer

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/shoalmq/shoal/internal/syncx"
)

// Each stream of a link begins with gRPC, which also works through relays and through proxies for
// HTTP/2. Meanwhile the sender opens a plain connection to the same port. If the receiver answers
// there, the link continues on it, as after any broken stream.

const (
	// plainLevel is the level of the cluster from which links use plain connections.
	plainLevel = 3
	// plainPreamble begins a plain connection in both directions. HTTP/2 begins with "P".
	plainPreamble = "\x00link 1\n"
	// upgradeInterval is the shortest time between two attempts to open a plain connection.
	upgradeInterval = 10 * time.Second
	// upgradeBelow is the number of unacknowledged bytes above which a link does not move, since it
	// may have to send them again.
	upgradeBelow = 1 << 20
)

var errNotPlain = errors.New("peer: the connection does not begin with the preamble of a link")

// dialPlain returns a plain connection when the link can move to one, or nil when ctx ends.
func (l *link) dialPlain(ctx context.Context) net.Conn {
	for {
		l.mu.Lock()
		calm := l.inFlight < upgradeBelow
		l.mu.Unlock()
		if calm && time.Since(l.upgradeTried) >= upgradeInterval &&
			l.remote.mesh.cfg.Level() >= plainLevel {
			l.upgradeTried = time.Now()
			conn, err := l.remote.openPlain(ctx)
			if err == nil {
				return conn
			}
			l.remote.mesh.cfg.Logger.Debug("link stays on gRPC", "node", l.remote.name, "error", err)
		}
		if !syncx.Sleep(ctx, time.Second) {
			return nil
		}
	}
}

// openPlain connects to the node, and exchanges the preambles.
func (r *remote) openPlain(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := r.dial(ctx)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	if _, err = io.WriteString(conn, plainPreamble); err == nil {
		err = expect(conn, plainPreamble)
	}
	if !stop() || err != nil {
		_ = conn.Close()
		return nil, errors.Join(err, ctx.Err())
	}
	return conn, nil
}

// expect reads a preamble, or its end.
func expect(r io.Reader, want string) error {
	got := make([]byte, len(want))
	if _, err := io.ReadFull(r, got); err != nil {
		return err
	}
	if string(got) != want {
		return errNotPlain
	}
	return nil
}

// dispatcher takes the plain connections away from the gRPC server, which passes each connection
// to its credentials first. TLS is a part of the listener.
type dispatcher struct {
	credentials.TransportCredentials
	mesh *Mesh
}

func (d dispatcher) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	first := make([]byte, 1)
	if _, err := io.ReadFull(conn, first); err != nil {
		return nil, nil, err
	}
	if first[0] != plainPreamble[0] {
		return d.TransportCredentials.ServerHandshake(&peekedConn{conn, first})
	}
	if err := expect(conn, plainPreamble[1:]); err != nil {
		return nil, nil, err
	}
	if _, err := io.WriteString(conn, plainPreamble); err != nil {
		return nil, nil, err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil { // gRPC has set one for its handshake
		return nil, nil, err
	}
	if !d.mesh.spawn(func() { d.mesh.servePlain(conn) }) {
		return nil, nil, net.ErrClosed
	}
	return nil, nil, credentials.ErrConnDispatched
}

func (d dispatcher) Clone() credentials.TransportCredentials { return d }

// servePlain receives one stream from a node.
func (m *Mesh) servePlain(conn net.Conn) {
	c := newPlainConn(m.ctx, conn)
	defer c.close()
	err := m.serveLink(c)
	m.cfg.Logger.Debug("link from another node ended", "addr", conn.RemoteAddr(), "error", err)
}

// peekedConn is a connection whose first bytes were read already.
type peekedConn struct {
	net.Conn
	peeked []byte
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

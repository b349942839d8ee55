package redisconn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"

	"github.com/redis/rueidis"
)

// ErrReconnect is the error of a call whose connection was closed because the primary may have
// changed. The server may have carried out the call, or may still do so.
var ErrReconnect = errors.New("the connection was closed to look for the primary again")

// connections has the connections of a client, and those that are being opened. rueidis has no way
// to close one that a call is using.
type connections struct {
	mu     sync.Mutex
	open   map[*conn]struct{}
	closed bool
}

// conn is a connection that can be cut.
type conn struct {
	net.Conn // nil while it is being opened
	addr     string
	owner    *connections
	life     context.Context //nolint:containedctx // its cause is the error of all further calls
	end      context.CancelCauseFunc
}

// trackedIn returns option with a dialer that adds to cs.
func (cs *connections) trackedIn(option rueidis.ClientOption) rueidis.ClientOption {
	tracked := option
	tracked.InitAddress = slices.Clone(option.InitAddress) // rueidis may shuffle it
	tracked.DialCtxFn = func(ctx context.Context, addr string, d *net.Dialer, conf *tls.Config,
	) (net.Conn, error) {
		return cs.dial(ctx, addr, func(ctx context.Context) (net.Conn, error) {
			switch {
			case option.DialCtxFn != nil:
				return option.DialCtxFn(ctx, addr, d, conf)
			case option.DialFn != nil: // deprecated, but a program may have set it
				return option.DialFn(addr, d, conf)
			case conf != nil:
				return (&tls.Dialer{NetDialer: d, Config: conf}).DialContext(ctx, "tcp", addr)
			}
			return d.DialContext(ctx, "tcp", addr)
		})
	}
	return tracked
}

func (cs *connections) dial(ctx context.Context, addr string,
	open func(context.Context) (net.Conn, error),
) (net.Conn, error) {
	c := &conn{addr: addr, owner: cs}
	c.life, c.end = context.WithCancelCause(context.Background())
	cs.add(c)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(c.life, cancel)
	defer stop()
	opened, err := open(ctx)
	if err != nil {
		cs.remove(c)
		return nil, c.explain(err)
	}
	c.Conn = opened
	context.AfterFunc(c.life, func() {
		socket := opened
		if secure, ok := opened.(*tls.Conn); ok {
			socket = secure.NetConn() // TLS would wait to say goodbye
		}
		_ = socket.Close()
	})
	return c, nil
}

func (cs *connections) add(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.closed {
		c.end(rueidis.ErrClosing)
		return
	}
	if cs.open == nil {
		cs.open = make(map[*conn]struct{})
	}
	cs.open[c] = struct{}{}
}

func (cs *connections) remove(c *conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, c)
}

// cut ends the connections to some addresses. It does no I/O itself.
func (cs *connections) cut(which func(addr string) bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for c := range cs.open {
		if which(c.addr) {
			c.end(ErrReconnect)
			delete(cs.open, c)
		}
	}
}

// shut ends all connections, also later ones.
func (cs *connections) shut() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.closed = true
	for c := range cs.open {
		c.end(rueidis.ErrClosing)
	}
	clear(cs.open)
}

// explain replaces an error by the reason why the connection was cut, if it was.
func (c *conn) explain(err error) error {
	if err != nil && c.life.Err() != nil {
		return context.Cause(c.life)
	}
	return err
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	return n, c.explain(err)
}

func (c *conn) Write(b []byte) (int, error) {
	if c.life.Err() != nil { // the socket may still be open
		return 0, context.Cause(c.life)
	}
	n, err := c.Conn.Write(b)
	return n, c.explain(err)
}

func (c *conn) Close() error {
	c.owner.remove(c)
	return c.Conn.Close()
}

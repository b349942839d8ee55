package listen

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/shoalmq/shoal/internal/pipe"
)

// closePatience is how long Close waits for the client's close frame.
const closePatience = time.Second

// wsConn is a net.Conn for WebSocket over any connection; see also polledWS. The library's own
// net.Conn closes the connection when a read deadline passes, but the broker uses read deadlines
// all the time to wake its reader. So the goroutine that has upgraded the connection reads, and
// passes the data through a pipe.
type wsConn struct {
	net.Conn // the broker's end of the pipe, used for reading
	feed     net.Conn
	ws       *websocket.Conn
	under    net.Conn
	tls      *tls.ConnectionState
	client   net.Addr // the client's address, which may come from a proxy

	text atomic.Bool // the connection ends because the client has sent text

	mu       sync.Mutex
	deadline time.Time          // write deadline
	abort    context.CancelFunc // cancels the Write in progress; nil if there is none
	timer    *time.Timer        // calls abort at the deadline
}

func newWSConn(ws *websocket.Conn, under net.Conn, state *tls.ConnectionState) *wsConn {
	c := &wsConn{ws: ws, under: under, tls: state}
	c.Conn, c.feed = pipe.New("websocket")
	c.client = c.addr(net.Conn.RemoteAddr)
	return c
}

// receive copies data to the pipe until the connection ends. The frames have no meaning, since MQTT
// is a stream of bytes [MQTT-6.0.0-2]. Text is refused [MQTT-6.0.0-1].
func (c *wsConn) receive() {
	defer func() { _ = c.feed.Close() }() // cannot fail
	for {
		kind, message, err := c.ws.Reader(context.Background()) // returns when the connection ends
		if err != nil {
			return
		}
		if kind != websocket.MessageBinary {
			// This must happen before the reader learns of the end, and closes the connection too.
			c.text.Store(true)
			_ = c.feed.Close()
			_ = closeFrames(c.ws, c.text.Load())
			return
		}
		if !yieldAll(message, c.pass) {
			return
		}
	}
}

func (c *wsConn) pass(b []byte) bool {
	_, err := c.feed.Write(b)
	return err == nil
}

// Write sends p as one binary message [MQTT-6.0.0-3]. If the write deadline passes during that, the
// connection is closed.
func (c *wsConn) Write(p []byte) (int, error) {
	ctx, abort := context.WithCancel(context.Background())
	defer abort()
	c.mu.Lock()
	if !c.deadline.IsZero() && !time.Now().Before(c.deadline) {
		c.mu.Unlock()
		return 0, os.ErrDeadlineExceeded
	}
	c.abort = abort
	c.arm()
	c.mu.Unlock()
	err := c.ws.Write(ctx, websocket.MessageBinary, p)
	c.mu.Lock()
	c.abort = nil
	c.arm()
	c.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// arm sets the timer for the Write in progress. The caller holds c.mu.
func (c *wsConn) arm() {
	if c.timer != nil {
		c.timer.Stop()
		c.timer = nil
	}
	if c.abort != nil && !c.deadline.IsZero() {
		c.timer = time.AfterFunc(time.Until(c.deadline), c.abort)
	}
}

// SetWriteDeadline implements net.Conn.
func (c *wsConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	c.arm()
	return nil
}

// SetDeadline implements net.Conn.
func (c *wsConn) SetDeadline(t time.Time) error {
	_ = c.SetWriteDeadline(t) // cannot fail
	return c.SetReadDeadline(t)
}

// Close sends a close frame, and waits a short time for that of the client.
func (c *wsConn) Close() error {
	_ = c.Conn.Close() // the pipe, whose Close cannot fail
	if c.under != nil {
		timer := time.AfterFunc(closePatience, func() { _ = c.under.Close() })
		defer timer.Stop()
	}
	return closeFrames(c.ws, c.text.Load())
}

// closeFrames sends a close frame with the reason.
func closeFrames(ws *websocket.Conn, text bool) error {
	if text {
		return ws.Close(websocket.StatusUnsupportedData, "MQTT is sent in binary frames")
	}
	return ws.Close(websocket.StatusNormalClosure, "")
}

// LocalAddr returns the local address of the underlying connection.
func (c *wsConn) LocalAddr() net.Addr { return c.addr(net.Conn.LocalAddr) }

// RemoteAddr returns the client's address.
func (c *wsConn) RemoteAddr() net.Addr { return c.client }

func (c *wsConn) addr(of func(net.Conn) net.Addr) net.Addr {
	if c.under != nil {
		return of(c.under)
	}
	return of(c.Conn)
}

// NetConn returns the underlying connection, nil if it is not known.
func (c *wsConn) NetConn() net.Conn { return c.under }

// ConnectionState returns the TLS state, nil without TLS.
func (c *wsConn) ConnectionState() *tls.ConnectionState { return c.tls }

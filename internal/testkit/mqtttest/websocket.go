package mqtttest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/wire"
)

// The client's side of WebSocket uses another library than the broker, so each checks the other.

// DialWebSocket connects to a WebSocket listener like an MQTT client. dial opens the underlying
// connection. The returned connection has a goroutine that ends when either side closes the
// connection.
func DialWebSocket(ctx context.Context, url string,
	dial func(ctx context.Context) (net.Conn, error),
) (net.Conn, error) {
	ws, under, err := DialFrames(ctx, url, dial, "mqtt") // [MQTT-6.0.0-3]
	if err != nil {
		return nil, err
	}
	ws.SetReadLimit(-1) // the stream may be in frames of any size
	c := &wsConn{Locker: syncx.NewMutex(), ws: ws, under: under}
	var feed net.Conn
	c.Conn, feed = wire.Pipe("websocket")
	go c.receive(feed)
	return c, nil
}

// DialFrames is DialWebSocket for callers that need the frames. It also returns the underlying
// connection.
func DialFrames(
	ctx context.Context, url string, dial func(ctx context.Context) (net.Conn, error),
	protocols ...string,
) (ws *websocket.Conn, under net.Conn, err error) {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var err error
			under, err = dial(ctx)
			return under, err
		},
	}
	//nolint:bodyclose // of an upgraded connection there is none
	ws, _, err = websocket.Dial(ctx, url, &websocket.DialOptions{
		Subprotocols: protocols, HTTPClient: &http.Client{Transport: transport},
		CompressionMode: websocket.CompressionDisabled,
	})
	if err != nil {
		return nil, nil, fmt.Errorf("WebSocket %s: %w", url, err)
	}
	return ws, under, nil
}

// wsConn is the client's side of WebSocket as a net.Conn. The library's own net.Conn closes the
// connection when a read deadline passes. So a goroutine reads, and passes the data through a pipe.
type wsConn struct {
	net.Conn    // the client's end of the pipe, used for reading
	sync.Locker // only for the caller; see shoal.Broker.Dial
	ws          *websocket.Conn
	under       net.Conn

	mu       sync.Mutex
	deadline time.Time          // write deadline
	abort    context.CancelFunc // cancels the Write in progress; nil if there is none
	timer    *time.Timer        // calls abort at the deadline
}

// receive copies binary messages to the pipe until the connection ends.
func (c *wsConn) receive(feed net.Conn) {
	defer func() { _ = feed.Close() }() // cannot fail
	buf := make([]byte, 32<<10)
	for {
		kind, message, err := c.ws.Reader(context.Background()) // returns when the connection ends
		if err != nil || kind != websocket.MessageBinary {
			return
		}
		if _, err := io.CopyBuffer(feed, message, buf); err != nil {
			return
		}
	}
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

// Close sends a close frame, and waits a short time for that of the broker.
func (c *wsConn) Close() error {
	_ = c.Conn.Close() // the pipe, whose Close cannot fail
	timer := time.AfterFunc(time.Second, func() { _ = c.under.Close() })
	defer timer.Stop()
	return c.ws.Close(websocket.StatusNormalClosure, "")
}

// LocalAddr implements net.Conn.
func (c *wsConn) LocalAddr() net.Addr { return c.under.LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *wsConn) RemoteAddr() net.Addr { return c.under.RemoteAddr() }

// NetConn returns the underlying connection.
func (c *wsConn) NetConn() net.Conn { return c.under }

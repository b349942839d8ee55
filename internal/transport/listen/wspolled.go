package listen

import (
	"crypto/tls"
	"net"
	"time"

	"github.com/gobwas/ws"
)

// upgraded is what the request says about a WebSocket connection.
type upgraded struct {
	tls    *tls.ConnectionState
	client net.Addr // the client's address, which may come from a proxy
	early  []byte   // bytes that came with the request, and were not read yet
	// location is that of the client if the connection comes from this machine.
	location Location
}

func (u *upgraded) locationOfRequest() Location { return u.location }

// ConnectionState returns the TLS state, nil without TLS.
func (u *upgraded) ConnectionState() *tls.ConnectionState { return u.tls }

func (u *upgraded) readEarly(b []byte) int {
	n := copy(b, u.early)
	u.early = u.early[n:]
	if len(u.early) == 0 {
		u.early = nil
	}
	return n
}

// polledWS is the server's side of WebSocket as a poll.Conn. Only its reader may call Close.
type polledWS struct {
	layer
	upgraded
	frames    frameDecoder // belongs to the reader
	closeSent bool         // guarded by layer.mu
}

// maxWithoutPayload is after how many bytes without payload TryRead lets other clients have a turn.
const maxWithoutPayload = 64 << 10

// TryRead implements poll.Conn. It returns 0 only if no payload has arrived, so it goes on reading
// after headers and control frames.
func (c *polledWS) TryRead(b []byte) (n int, err error) {
	for total := 0; n == 0 && c.frames.err == nil && total < maxWithoutPayload; {
		var arrived int
		if c.early != nil {
			arrived = c.readEarly(b)
			c.Wake() // the socket has not been read
		} else {
			arrived, err = c.Conn.TryRead(b)
			if arrived == 0 {
				break
			}
		}
		n = c.frames.decode(b[:arrived], c)
		total += arrived
	}
	switch {
	case err != nil:
		return 0, err
	case c.frames.err == nil:
		return n, c.flushAnswers()
	case n > 0:
		c.Wake() // the payload is handled first, and the next read returns the error
		return n, nil
	}
	return 0, c.frames.err
}

// Read implements net.Conn.
func (c *polledWS) Read(b []byte) (int, error) { return read(c, b) }

// TryWrite implements poll.Conn.
func (c *polledWS) TryWrite(b []byte) (int, error) { return c.tryWrite(c, b, wsPiece) }

// Write implements net.Conn.
func (c *polledWS) Write(b []byte) (int, error) { return c.write(c, b, wsPiece) }

// encode makes one binary message of b [MQTT-6.0.0-3].
func (c *polledWS) encode(b []byte) error { return c.send(ws.OpBinary, b) }

func (c *polledWS) pong(payload []byte) { _ = c.send(ws.OpPong, payload) } // fails only at the end

// send adds a frame to the backlog. None may follow the close frame.
func (c *polledWS) send(op ws.OpCode, payload []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closeSent {
		return net.ErrClosed
	}
	c.closeSent = op == ws.OpClose
	c.backlog.addFrame(op, payload)
	return nil
}

// Close sends a close frame, and waits a short time for that of the client.
func (c *polledWS) Close() error {
	if err := c.send(ws.OpClose, c.frames.closeBody()); err != nil {
		return err
	}
	if _, err := c.tryFlush(); err == nil && c.frames.err == nil {
		_ = c.SetReadDeadline(time.Now().Add(closeTimeout)) // if this fails, the read fails as well
		c.frames.awaitClose(c.Conn)
	}
	return c.closeBelow()
}

// RemoteAddr returns the client's address.
func (c *polledWS) RemoteAddr() net.Addr { return c.client }

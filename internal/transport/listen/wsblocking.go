package listen

import (
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gobwas/ws"
)

// blockingWS is the server's side of WebSocket over any connection; see also polledWS. Its
// deadlines are those of the connection below. Only the answers to pings need a goroutine, which
// ends when they are written.
type blockingWS struct {
	net.Conn // the connection below
	upgraded
	request *http.Request // see RequestOf

	// reading and writing have an element while a goroutine reads from, or writes to, the
	// connection below.
	reading, writing chan struct{}
	frames           frameDecoder // guarded by reading
	writeErr         error        // guarded by writing; a part of a frame may have been written

	closing atomic.Bool
	closed  chan struct{}

	mu      sync.Mutex
	pongs   output // not written yet
	ponging bool   // a goroutine is going to write them
}

func newBlockingWS(below net.Conn, u upgraded) *blockingWS {
	return &blockingWS{
		Conn: below, upgraded: u, closed: make(chan struct{}),
		reading: make(chan struct{}, 1), writing: make(chan struct{}, 1),
	}
}

// Read implements net.Conn. It can be continued after a deadline has passed.
func (c *blockingWS) Read(b []byte) (n int, err error) {
	c.reading <- struct{}{}
	defer func() { <-c.reading }()
	for n == 0 && len(b) > 0 && err == nil {
		var arrived int
		switch {
		case c.closing.Load():
			return 0, net.ErrClosed
		case c.frames.err != nil:
			return 0, c.frames.err
		case c.early != nil:
			arrived = c.readEarly(b)
		default:
			arrived, err = c.Conn.Read(b)
		}
		n = c.frames.decode(b[:arrived], c)
	}
	return n, err
}

// pong lets another goroutine answer, so that the reader does not wait for a client that does not
// read.
func (c *blockingWS) pong(payload []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.pongs) > maxBacklog {
		c.frames.err = errBacklog
		c.frames.status = ws.StatusPolicyViolation
		return
	}
	c.pongs.addFrame(ws.OpPong, payload)
	if !c.ponging {
		c.ponging = true
		go func() { _ = c.send(ws.OpPong, nil) }() // the next Write returns the error too
	}
}

// Write sends b in binary messages [MQTT-6.0.0-3]. After an error, nothing more can be written.
func (c *blockingWS) Write(b []byte) (written int, err error) {
	for written < len(b) {
		piece := b[written:min(len(b), written+wsPiece)]
		if err := c.send(ws.OpBinary, piece); err != nil {
			return written, err
		}
		written += len(piece)
	}
	return written, nil
}

// send writes the pongs that wait, and then a frame unless op is ws.OpPong.
func (c *blockingWS) send(op ws.OpCode, payload []byte) error {
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	c.mu.Lock()
	out := c.pongs
	c.pongs = nil
	c.ponging = c.ponging && op != ws.OpPong
	c.mu.Unlock()
	if op != ws.OpPong {
		out.addFrame(op, payload)
	}
	defer buffers.Put(out)
	if c.writeErr == nil && len(out) > 0 {
		_, c.writeErr = c.Conn.Write(out)
	}
	err := c.writeErr
	if op == ws.OpClose {
		c.writeErr = net.ErrClosed
	}
	return err
}

// Close sends a close frame, and waits a short time for that of the client. It ends a Read at once.
func (c *blockingWS) Close() error {
	if c.closing.Swap(true) {
		return net.ErrClosed
	}
	defer close(c.closed)
	timer := time.AfterFunc(closeTimeout, func() { _ = c.Conn.Close() })
	defer timer.Stop()
	_ = c.SetReadDeadline(time.Unix(1, 0)) // if this fails, the read fails as well
	c.reading <- struct{}{}
	defer func() { <-c.reading }()
	_ = c.SetDeadline(time.Now().Add(closeTimeout))
	if c.send(ws.OpClose, c.frames.closeBody()) == nil {
		c.frames.awaitClose(c.Conn)
	}
	return c.Conn.Close()
}

// RemoteAddr returns the client's address.
func (c *blockingWS) RemoteAddr() net.Addr { return c.client }

// NetConn returns the connection below.
func (c *blockingWS) NetConn() net.Conn { return c.Conn }

package listen

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"iter"
	"net"
	"slices"
	"time"

	"github.com/coder/websocket"

	"github.com/shoalmq/shoal/internal/outbox"
	"github.com/shoalmq/shoal/internal/poll"
)

// polledWS is the server's side of WebSocket as a poll.Conn. Only its reader may call Close.
//
// The library's reads block, and cannot be continued after an error. So it decodes in a coroutine,
// which is suspended where the library would wait for bytes. The coroutine ends when a message is
// complete and no more bytes have arrived. So an idle connection has none, unless its last frame
// was a ping or a pong.
type polledWS struct {
	layer
	ws     *websocket.Conn
	tls    *tls.ConnectionState
	client net.Addr // the client's address, which may come from a proxy

	// These belong to the reader.
	ahead   *bufio.Reader // the library's
	decoder *decoder      // nil while the connection is idle
	ended   bool          // by a close frame, or by one that is not allowed
	text    bool          // that was a text frame
	closing bool          // Close has been called, so the library's reads block
}

// decoder is the state of the coroutine.
type decoder struct {
	next  func() ([]byte, bool)
	stop  func()
	yield func([]byte) bool // payload, or nil if the library waits for bytes

	buf     []byte // the memory of frames
	frames  []byte // read from the connection below, and not yet by the library
	payload []byte // decoded, and not yet returned
	starved bool   // the library waits for frames
}

const (
	// libraryBuffer is the size of the two buffers that the library keeps. They can be small,
	// because it reads from and writes to memory.
	libraryBuffer = 16
	// wsPiece is the size of the largest message that is sent.
	wsPiece = 256 << 10
)

// newPolledWS returns the connection, and what the library needs in place of the results of Hijack.
// early are the bytes that came with the request.
func newPolledWS(below poll.Conn, early []byte) (*polledWS, net.Conn, *bufio.ReadWriter) {
	c := &polledWS{layer: layer{Conn: below}}
	f := (*frames)(c)
	c.ahead = bufio.NewReaderSize(f, libraryBuffer)
	if len(early) > 0 {
		c.decoder = &decoder{frames: slices.Clone(early)}
	}
	below.Wake() // TLS may have bytes too
	return c, f, bufio.NewReadWriter(c.ahead, bufio.NewWriterSize(f, libraryBuffer))
}

// TryRead implements poll.Conn. It reads from the connection below at most once.
func (c *polledWS) TryRead(b []byte) (n int, err error) {
	if c.decoder == nil {
		c.decoder = &decoder{starved: true}
	}
	d := c.decoder
	n = c.decode(b)
	if n < len(b) && !c.ended {
		if d.buf == nil {
			d.buf = buffers.Get(outbox.LargeChunk)
		}
		var arrived int
		arrived, err = c.Conn.TryRead(d.buf[:cap(d.buf)])
		d.frames, d.starved = d.buf[:arrived], arrived == 0
		n += c.decode(b[n:])
	}
	if err == nil && c.ended {
		err = io.EOF
	}
	switch {
	case n == len(b), n > 0 && err != nil:
		c.Wake() // there may be more, or the error comes again
	case err != nil:
		return 0, err
	case d.next == nil:
		c.dropDecoder()
	default: // the library waits for bytes, and has read all frames
		buffers.Put(d.buf)
		d.buf, d.frames = nil, nil
	}
	return n, c.flushAnswers()
}

// decode fills b with the payload of the frames that have been read.
func (c *polledWS) decode(b []byte) (n int) {
	for d := c.decoder; ; {
		copied := copy(b[n:], d.payload)
		n, d.payload = n+copied, d.payload[copied:]
		if n == len(b) || d.starved || c.ended {
			return n
		}
		if d.next == nil {
			d.next, d.stop = iter.Pull(c.messages)
		}
		var running bool
		if d.payload, running = d.next(); !running {
			d.next, d.stop = nil, nil
		}
		d.starved = d.payload == nil
	}
}

// messages is the coroutine. The frames have no meaning, since MQTT is a stream of bytes
// [MQTT-6.0.0-2]. Text is refused [MQTT-6.0.0-1].
func (c *polledWS) messages(yield func([]byte) bool) {
	d := c.decoder
	d.yield = yield
	for len(d.frames) > 0 || c.ahead.Buffered() > 0 {
		kind, message, err := c.ws.Reader(context.Background())
		c.text = err == nil && kind != websocket.MessageBinary
		if err != nil || c.text || !yieldAll(message, yield) {
			c.ended = true
			return
		}
	}
}

// yieldAll yields the payload of a message, and reports whether that was complete.
func yieldAll(message io.Reader, yield func([]byte) bool) bool {
	buf := buffers.Get(outbox.LargeChunk)
	defer buffers.Put(buf)
	for {
		n, err := message.Read(buf[:cap(buf)])
		if n > 0 && !yield(buf[:n]) {
			return false
		}
		if err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

func (c *polledWS) dropDecoder() {
	if d := c.decoder; d != nil {
		if d.stop != nil {
			d.stop()
		}
		buffers.Put(d.buf)
		c.decoder = nil
	}
}

// Read implements net.Conn.
func (c *polledWS) Read(b []byte) (int, error) { return read(c, b) }

// TryWrite implements poll.Conn.
func (c *polledWS) TryWrite(b []byte) (int, error) { return c.tryWrite(c, b, wsPiece) }

// Write implements net.Conn.
func (c *polledWS) Write(b []byte) (int, error) { return c.write(c, b, wsPiece) }

// encode makes one binary message of b [MQTT-6.0.0-3].
func (c *polledWS) encode(b []byte) error {
	return c.ws.Write(context.Background(), websocket.MessageBinary, b)
}

// Close sends a close frame, and waits a short time for that of the client.
func (c *polledWS) Close() error {
	text := c.text
	c.dropDecoder()
	c.closing, c.ended = true, true
	_ = c.SetReadDeadline(time.Now().Add(closePatience)) // if this fails, the read fails as well
	return closeFrames(c.ws, text)
}

// RemoteAddr returns the client's address.
func (c *polledWS) RemoteAddr() net.Addr { return c.client }

// ConnectionState returns the TLS state, nil without TLS.
func (c *polledWS) ConnectionState() *tls.ConnectionState { return c.tls }

// frames is a polledWS as the connection below its library.
type frames polledWS

// Read implements net.Conn. It is called in the coroutine, or by Close.
func (f *frames) Read(b []byte) (int, error) {
	if f.closing {
		if err := f.flushAnswers(); err != nil {
			return 0, err
		}
		return f.Conn.Read(b)
	}
	d := f.decoder
	for len(d.frames) == 0 {
		if !d.yield(nil) {
			return 0, net.ErrClosed
		}
	}
	n := copy(b, d.frames)
	d.frames = d.frames[n:]
	return n, nil
}

// Write implements net.Conn.
func (f *frames) Write(b []byte) (int, error) {
	f.push(b)
	return len(b), nil
}

// Close implements net.Conn. The library may call it on any goroutine.
func (f *frames) Close() error { return f.closeBelow() }

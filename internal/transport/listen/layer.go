package listen

import (
	"errors"
	"net"
	"sync"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// TLS and WebSocket over a poll.Conn are poll.Conns too, so they need no goroutine either. A record
// or a frame that has started must be completed. So they are written to a backlog in memory, which
// goes to the connection below as far as that takes it. An idle connection has no backlog.

// buffers has the memory of backlogs and of frames that are being written.
var buffers outbox.Pool

// maxBacklog is the size in bytes at which a connection ends whose client asks for pongs or new
// keys and does not read them. Writes of the broker wait long before.
const maxBacklog = 1 << 20

var errBacklog = errors.New("listen: the client does not read the answers of TLS or WebSocket")

// layer is what TLS and WebSocket have in common.
type layer struct {
	poll.Conn // the connection below

	// encoded is how many bytes TryWrite has put into the backlog without reporting them as
	// written. Its caller offers them again, and so waits for the backlog. Only writes use it.
	encoded int

	mu      sync.Mutex // held during TryWrite of the connection below, which does not block
	backlog output
}

// encoder writes to the backlog of a layer.
type encoder interface{ encode(b []byte) error }

// NetConn returns the connection below.
func (l *layer) NetConn() net.Conn { return l.Conn }

// push adds to the backlog.
func (l *layer) push(b []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, _ = l.backlog.Write(b) // never fails
}

// tryFlush writes the backlog without waiting, and returns how many bytes remain.
func (l *layer) tryFlush() (left int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.backlog == nil {
		return 0, nil
	}
	n, err := l.Conn.TryWrite(l.backlog)
	if n == len(l.backlog) {
		buffers.Put(l.backlog)
		l.backlog = nil
	} else if n > 0 {
		l.backlog = l.backlog[:copy(l.backlog, l.backlog[n:])]
	}
	return len(l.backlog), err
}

// flushAnswers writes what the layer has answered by itself during a read. What the connection
// does not take now leaves with the next write.
func (l *layer) flushAnswers() error {
	if left, _ := l.tryFlush(); left > maxBacklog { // the writer gets an error as well
		return errBacklog
	}
	return nil
}

// tryWrite is TryWrite, which encodes up to piece bytes at a time.
func (l *layer) tryWrite(e encoder, b []byte, piece int) (written int, err error) {
	for written < len(b) {
		n, err := l.encodeNext(e, b[written:], piece)
		if err != nil {
			return written, err
		}
		if left, err := l.tryFlush(); left > 0 || err != nil {
			return written, err
		}
		l.encoded -= n
		written += n
	}
	return written, nil
}

// write is tryWrite that waits. The bytes stay in the backlog meanwhile, so that the reader can
// always send them, and a close frame after them.
func (l *layer) write(e encoder, b []byte, piece int) (written int, err error) {
	try := func(b []byte) (int, error) { return l.tryWrite(e, b, piece) }
	for {
		n, err := poll.WriteInBulk(b[written:], try)
		written += n
		if err != nil || written == len(b) {
			return written, err
		}
		if err := l.AwaitWrite(); err != nil {
			return written, err
		}
	}
}

// encodeNext returns how many bytes at the start of b are in the backlog, at least one.
func (l *layer) encodeNext(e encoder, b []byte, piece int) (n int, err error) {
	if l.encoded == 0 {
		l.encoded = min(len(b), piece)
		err = e.encode(b[:l.encoded])
	}
	return min(l.encoded, len(b)), err
}

// closeBelow closes the connection below, after the backlog if that needs no waiting.
func (l *layer) closeBelow() error {
	_, _ = l.tryFlush() // the client does not read, or is gone
	return l.Conn.Close()
}

// read is Read for a poll.Conn that has only TryRead.
func read(c poll.Conn, b []byte) (int, error) {
	for {
		if err := c.AwaitRead(); err != nil {
			return 0, err
		}
		if n, err := c.TryRead(b); n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
	}
}

// output is bytes that wait to be written, in memory of the pool.
type output []byte

// grow makes space for n more bytes.
func (o *output) grow(n int) {
	n += len(*o)
	if n > cap(*o) {
		grown := append(buffers.Get(max(n, 2*len(*o))), *o...)
		buffers.Put(*o)
		*o = grown
	}
}

// Write implements io.Writer.
func (o *output) Write(b []byte) (int, error) {
	o.grow(len(b))
	*o = append(*o, b...)
	return len(b), nil
}

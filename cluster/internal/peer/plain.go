package peer

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// gRPC passes each message through two goroutines at either end. For one message at a time, waking
// them costs as much as everything else that the two nodes do. So a link moves to a plain
// connection as soon as it can (upgrade.go). That carries the same messages, each after its size in
// four bytes. A size of 0 only shows that the sender is alive.

const (
	// Each end sends something every pingInterval, and closes the connection after silenceTimeout
	// without a byte from the other.
	pingInterval   = 3 * time.Second
	silenceTimeout = 12 * time.Second
	// maxFirstMessage is the largest Hello, and the largest answer to it, in bytes.
	maxFirstMessage = 64 << 10
	// maxKeptBuffer is the size above which the memory for writing is not used again.
	maxKeptBuffer = 2 * frameBytes
)

// plainConn is a carrier on a connection of its own.
type plainConn struct {
	conn   net.Conn
	socket *socket // nil unless conn can be written without waiting
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	turn chan struct{} // capacity 1: held by the goroutine that writes
	out  []byte        // guarded by turn
	rest chan []byte   // capacity 1: what trySend has left, with the turn

	// Only the goroutine that receives uses these.
	in         *bufio.Reader
	message    messageReader
	maxMessage uint32
	extended   time.Time // when the deadline for reading was last set
}

// newPlainConn returns a carrier that works until ctx ends. The caller must close it.
func newPlainConn(ctx context.Context, conn net.Conn) *plainConn {
	c := &plainConn{
		conn: conn, socket: socketOf(conn), turn: make(chan struct{}, 1),
		rest: make(chan []byte, 1), maxMessage: maxFirstMessage,
	}
	c.ctx, c.cancel = context.WithCancel(ctx)
	c.in = bufio.NewReaderSize(readerFunc(c.read), ioBuffer)
	c.message.r = c.in
	c.wg.Go(c.keepAlive)
	c.wg.Go(func() {
		<-c.ctx.Done()
		_ = conn.SetDeadline(time.Now()) // TLS would wait to send its last record
		_ = conn.Close()
	})
	return c
}

// close ends the connection. When it returns, no call of send or trySend is in next, or will be.
func (c *plainConn) close() {
	c.cancel()
	c.wg.Wait()
	select {
	case c.turn <- struct{}{}:
	case <-c.rest:
	}
}

func (c *plainConn) Context() context.Context { return c.ctx }

// keepAlive sends the pings, and what trySend has left.
func (c *plainConn) keepAlive() {
	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case rest := <-c.rest:
			_ = c.write(rest) // an error ends ctx
		case <-ping.C:
			select {
			case c.turn <- struct{}{}:
				_ = c.write(make([]byte, 4))
			default: // other bytes are on their way
			}
		}
	}
}

// write writes b, and passes the turn on.
func (c *plainConn) write(b []byte) error {
	_, err := c.conn.Write(b)
	if err != nil {
		c.cancel()
	}
	c.endTurn()
	return err
}

func (c *plainConn) endTurn() {
	if cap(c.out) > maxKeptBuffer {
		c.out = nil
	}
	<-c.turn
}

// encode puts the message that next returns into c.out. If there is none, it passes the turn on.
func (c *plainConn) encode(next func() proto.Message) (ok bool, err error) {
	c.out = append(c.out[:0], 0, 0, 0, 0)
	m := next()
	if f, isFrame := m.(*peerpb.Frame); isFrame && f.Hello == nil {
		c.out = appendFrame(c.out, f)
	} else if m != nil {
		c.out, err = proto.MarshalOptions{}.MarshalAppend(c.out, m)
	}
	if m == nil || err != nil {
		c.endTurn()
		return false, err
	}
	binary.BigEndian.PutUint32(c.out, uint32(len(c.out)-4)) //nolint:gosec // batches are smaller
	return true, nil
}

func (c *plainConn) send(next func() proto.Message) (bool, error) {
	select {
	case c.turn <- struct{}{}:
	case <-c.ctx.Done():
		return false, c.ctx.Err()
	}
	if ok, err := c.encode(next); !ok {
		return false, err
	}
	return true, c.write(c.out)
}

func (c *plainConn) trySend(next func() proto.Message) bool {
	if c.socket == nil {
		return false
	}
	select {
	case c.turn <- struct{}{}:
	default:
		return false
	}
	ok, err := c.encode(next)
	if err != nil {
		c.cancel()
	}
	if !ok {
		return false
	}
	if n := c.socket.tryWrite(c.out); n < len(c.out) {
		c.rest <- c.out[n:]
	} else {
		c.endTurn()
	}
	return true
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// read reads from the connection. The time in which nobody reads does not count as silence.
func (c *plainConn) read(b []byte) (int, error) {
	if now := time.Now(); now.Sub(c.extended) > time.Second {
		c.extended = now
		if err := c.conn.SetReadDeadline(now.Add(silenceTimeout)); err != nil {
			return 0, err
		}
	}
	if c.socket != nil {
		return c.socket.read(b)
	}
	return c.conn.Read(b)
}

func (c *plainConn) hasUnread() bool { return c.in.Buffered() > 0 }

func (c *plainConn) recv(m proto.Message) error {
	var size uint32
	for size == 0 {
		head, err := c.in.Peek(4)
		if err != nil {
			return err
		}
		size = binary.BigEndian.Uint32(head)
		_, _ = c.in.Discard(4) // Peek has them
	}
	if size > c.maxMessage {
		return malformed(fmt.Errorf("%d bytes", size))
	}
	c.maxMessage, c.message.left = math.MaxInt32, int(size)
	if f, isFrame := m.(*peerpb.Frame); isFrame {
		return readFrame(&c.message, f)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(c.in, b); err != nil {
		return err
	}
	return proto.Unmarshal(b, m)
}

// messageReader is a frameReader for the next bytes of a connection.
type messageReader struct {
	r    *bufio.Reader
	left int
}

func (m *messageReader) Remaining() int { return m.left }

func (m *messageReader) Read(b []byte) (int, error) {
	if m.left == 0 {
		return 0, io.EOF
	}
	n, err := m.r.Read(b[:min(len(b), m.left)])
	m.left -= n
	return n, err
}

func (m *messageReader) ReadByte() (byte, error) {
	if m.left == 0 {
		return 0, io.EOF
	}
	m.left--
	return m.r.ReadByte()
}

package wire

import (
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

const capacity = 64 << 10

// Pipe returns the two ends of a connection in memory. Unlike net.Pipe it has a buffer of 64 KiB
// for each direction, so that Write need not wait for the reader.
func Pipe(name string) (a, b net.Conn) {
	x, y := newHalf(), newHalf()
	return newEnd(x, y, name), newEnd(y, x, name)
}

type addr string

func (addr) Network() string  { return "pipe" }
func (a addr) String() string { return string(a) }

// half is one direction of the connection.
type half struct {
	mu      sync.Mutex
	buf     []byte
	closed  bool          // nothing more will be written
	broken  bool          // nothing more will be read
	changed chan struct{} // closed and replaced at each change
}

func newHalf() *half { return &half{changed: make(chan struct{})} }

func (h *half) change() {
	close(h.changed)
	h.changed = make(chan struct{})
}

type end struct {
	sync.Locker // only for the caller; see shoal.Broker.Dial
	in, out     *half
	addr        addr
	read, write *syncx.Deadline
}

func newEnd(in, out *half, name string) *end {
	return &end{
		Locker: syncx.NewMutex(), in: in, out: out, addr: addr(name),
		read: syncx.NewDeadline(), write: syncx.NewDeadline(),
	}
}

func (e *end) Read(p []byte) (int, error) {
	for {
		deadline := e.read.Passed()
		select {
		case <-deadline:
			return 0, os.ErrDeadlineExceeded
		default:
		}
		e.in.mu.Lock()
		switch {
		case e.in.broken:
			e.in.mu.Unlock()
			return 0, net.ErrClosed
		case len(e.in.buf) > 0 || len(p) == 0:
			n := copy(p, e.in.buf)
			e.in.buf = e.in.buf[:copy(e.in.buf, e.in.buf[n:])]
			if len(e.in.buf) == 0 {
				e.in.buf = nil
			}
			e.in.change()
			e.in.mu.Unlock()
			return n, nil
		case e.in.closed:
			e.in.mu.Unlock()
			return 0, io.EOF
		}
		changed := e.in.changed
		e.in.mu.Unlock()
		select {
		case <-changed:
		case <-deadline:
		}
	}
}

func (e *end) Write(p []byte) (n int, err error) {
	for {
		deadline := e.write.Passed()
		select {
		case <-deadline:
			return n, os.ErrDeadlineExceeded
		default:
		}
		e.out.mu.Lock()
		if e.out.closed || e.out.broken {
			e.out.mu.Unlock()
			return n, io.ErrClosedPipe
		}
		if room := min(capacity-len(e.out.buf), len(p)-n); room > 0 {
			e.out.buf = append(e.out.buf, p[n:n+room]...)
			n += room
			e.out.change()
		}
		changed := e.out.changed
		e.out.mu.Unlock()
		if n == len(p) {
			return n, nil
		}
		select {
		case <-changed:
		case <-deadline:
		}
	}
}

// CloseWrite ends the writing direction. The other end then reads io.EOF after the remaining data.
func (e *end) CloseWrite() error {
	e.out.mu.Lock()
	defer e.out.mu.Unlock()
	e.out.closed = true
	e.out.change()
	return nil
}

func (e *end) Close() error {
	_ = e.CloseWrite()
	e.in.mu.Lock()
	e.in.broken = true
	e.in.buf = nil
	e.in.change()
	e.in.mu.Unlock()
	e.read.Stop()
	e.write.Stop()
	return nil
}

func (e *end) LocalAddr() net.Addr  { return e.addr }
func (e *end) RemoteAddr() net.Addr { return e.addr }

func (e *end) SetDeadline(t time.Time) error {
	e.read.Set(t)
	e.write.Set(t)
	return nil
}

func (e *end) SetReadDeadline(t time.Time) error {
	e.read.Set(t)
	return nil
}

func (e *end) SetWriteDeadline(t time.Time) error {
	e.write.Set(t)
	return nil
}

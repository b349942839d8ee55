package memnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// window is the number of bytes in one direction of a stream after which Write blocks.
const window = 256 << 10

// stream is a connection between two hosts, with one half for each direction.
type stream struct {
	a, b         *Host
	connA, connB *conn
}

func newStream(a, b *Host, from, to netip.AddrPort) *stream {
	s := &stream{a: a, b: b}
	there, back := newHalf(a, b), newHalf(b, a)
	s.connA = &conn{
		stream: s, in: back, out: there, local: from, remote: to,
		readLimit: syncx.NewDeadline(), writeLimit: syncx.NewDeadline(),
		Locker: syncx.NewMutex(),
	}
	s.connB = &conn{
		stream: s, in: there, out: back, local: to, remote: from,
		readLimit: syncx.NewDeadline(), writeLimit: syncx.NewDeadline(),
		Locker: syncx.NewMutex(),
	}
	return s
}

// reset ends the stream at both ends. Data that was not read is lost.
func (s *stream) reset() {
	s.a.net.remove(s)
	s.connA.in.fail(syscall.ECONNRESET)
	s.connB.in.fail(syscall.ECONNRESET)
}

// half is one direction of a stream.
type half struct {
	from, to *Host

	mu       sync.Mutex
	segments []segment
	size     int
	err      error         // the reason why the direction has ended
	known    bool          // the end that writes knows that the other has closed; see over
	noWrite  bool          // the writer has closed: the reader gets io.EOF after the remaining data
	noRead   bool          // the reader has closed: Write returns an error
	changed  chan struct{} // closed and replaced at each change
}

type segment struct {
	data []byte
	due  time.Time
}

func newHalf(from, to *Host) *half {
	return &half{from: from, to: to, changed: make(chan struct{})}
}

// wake wakes everything that waits for a change. The caller holds h.mu.
func (h *half) wake() {
	close(h.changed)
	h.changed = make(chan struct{})
}

func (h *half) fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil {
		h.err = err
		h.segments = nil
		h.size = 0
		h.wake()
	}
}

// read returns data that has arrived. If there is none, it returns what to wait for: a change of
// the half or of the network, or a time.
func (h *half) read(b []byte) (n int, wait time.Duration, changed, links <-chan struct{},
	err error,
) {
	isCut, _, links := h.from.net.state(h.from.name, h.to.name)
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.to.gone.Load():
		return 0, 0, nil, nil, syscall.ECONNRESET
	case h.noRead:
		return 0, 0, nil, nil, net.ErrClosed
	case h.err != nil:
		return 0, 0, nil, nil, h.err
	case isCut && !h.known:
		return 0, 0, h.changed, links, nil
	case len(h.segments) == 0 && h.noWrite:
		return 0, 0, nil, nil, io.EOF
	case len(h.segments) == 0:
		return 0, 0, h.changed, links, nil
	}
	if due := h.segments[0].due; !due.IsZero() {
		if wait := time.Until(due); wait > 0 {
			return 0, wait, h.changed, links, nil
		}
	}
	for n < len(b) && len(h.segments) > 0 {
		s := &h.segments[0]
		if !s.due.IsZero() && n > 0 && time.Until(s.due) > 0 {
			break
		}
		c := copy(b[n:], s.data)
		n += c
		s.data = s.data[c:]
		if len(s.data) == 0 {
			h.segments[0] = segment{}
			h.segments = h.segments[1:]
		}
	}
	h.size -= n
	h.wake()
	return n, 0, nil, nil, nil
}

// over reports whether all has arrived, and nothing comes any more. Once it has, reading ends too,
// whatever happens to the link: programs such as gRPC try again without a pause while only writing
// fails, and virtual time stands still meanwhile.
func (h *half) over() bool {
	isCut, _, _ := h.from.net.state(h.from.name, h.to.name)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err != nil {
		return true
	}
	last := len(h.segments) - 1
	if !isCut && h.noWrite && (last < 0 || time.Until(h.segments[last].due) <= 0) {
		h.known = true
	}
	return h.known
}

// write writes as much as there is space for. If it writes nothing and returns no error, the caller
// must wait for changed.
func (h *half) write(b []byte) (n int, changed <-chan struct{}, err error) {
	_, delay, _ := h.from.net.state(h.from.name, h.to.name)
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.from.gone.Load():
		return 0, nil, syscall.ECONNRESET
	case h.noWrite:
		return 0, nil, net.ErrClosed
	case h.err != nil:
		return 0, nil, h.err
	case h.noRead:
		return 0, nil, syscall.EPIPE
	case h.size >= window:
		return 0, h.changed, nil
	}
	n, takes := h.from.net.passes(h.from.name, h.to.name, min(len(b), window-h.size))
	s := segment{data: append([]byte(nil), b[:n]...)}
	delay += takes + h.from.net.resent(h.from.name, h.to.name, retransmission)
	if delay > 0 {
		s.due = time.Now().Add(delay)
	}
	if last := len(h.segments) - 1; last >= 0 && s.due.Before(h.segments[last].due) {
		s.due = h.segments[last].due // a stream keeps the order
	}
	h.segments = append(h.segments, s)
	h.size += n
	h.wake()
	return n, nil, nil
}

// conn is one end of a stream.
type conn struct {
	sync.Locker           // only for the caller; see shoal.Broker.Dial
	stream                *stream
	in, out               *half
	local, remote         netip.AddrPort
	readLimit, writeLimit *syncx.Deadline
	once                  sync.Once
}

func (c *conn) Read(b []byte) (int, error) {
	for {
		past := c.readLimit.Passed()
		c.in.to.running()
		select {
		case <-past:
			return 0, opError("read", c.remote.String(), os.ErrDeadlineExceeded)
		default:
		}
		if len(b) == 0 {
			return 0, nil
		}
		n, wait, changed, links, err := c.in.read(b)
		switch {
		case err == io.EOF:
			return 0, err
		case err != nil:
			return 0, opError("read", c.remote.String(), err)
		case n > 0:
			return n, nil
		}
		pause(wait, past, changed, links)
	}
}

func (c *conn) Write(b []byte) (int, error) {
	written := 0
	for {
		past := c.writeLimit.Passed()
		c.out.from.running()
		select {
		case <-past:
			return written, opError("write", c.remote.String(), os.ErrDeadlineExceeded)
		default:
		}
		n, changed, err := c.out.write(b[written:])
		if err == syscall.EPIPE && !c.in.over() {
			return len(b), nil // what the other end sends back, that it has closed, has not arrived
		}
		if err != nil {
			return written, opError("write", c.remote.String(), err)
		}
		written += n
		if written == len(b) {
			return written, nil
		}
		if n == 0 {
			pause(0, past, changed, nil)
		}
	}
}

// pause waits for one of the channels, but not longer than wait, unless that is 0.
func pause(wait time.Duration, a, b, c <-chan struct{}) {
	var due <-chan time.Time
	if wait > 0 {
		t := time.NewTimer(wait)
		defer t.Stop()
		due = t.C
	}
	select {
	case <-a:
	case <-b:
	case <-c:
	case <-due:
	}
}

func (c *conn) Close() error {
	c.once.Do(func() {
		c.out.mu.Lock()
		c.out.noWrite = true
		c.out.wake()
		c.out.mu.Unlock()
		c.in.mu.Lock()
		c.in.noRead = true
		c.in.segments = nil
		c.in.size = 0
		bothClosed := c.in.noWrite
		c.in.wake()
		c.in.mu.Unlock()
		c.readLimit.Stop()
		c.writeLimit.Stop()
		if bothClosed {
			c.stream.a.net.remove(c.stream)
		}
	})
	return nil
}

// CloseWrite closes the writing direction. The other end then reads io.EOF after the remaining
// data.
func (c *conn) CloseWrite() error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.out.noWrite = true
	c.out.wake()
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	c.readLimit.Set(t)
	c.writeLimit.Set(t)
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error  { c.readLimit.Set(t); return nil }
func (c *conn) SetWriteDeadline(t time.Time) error { c.writeLimit.Set(t); return nil }

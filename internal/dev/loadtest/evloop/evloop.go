//go:build linux

// Package evloop is a single-threaded epoll event loop for TCP clients and
// servers. One goroutine owns everything, so handlers need no locks; an idle
// connection costs a small struct and no buffer, no goroutine and no stack.
package evloop

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	socketFlags = syscall.SOCK_NONBLOCK | syscall.SOCK_CLOEXEC
	interest    = syscall.EPOLLIN | syscall.EPOLLOUT | syscall.EPOLLRDHUP | unix.EPOLLET

	readBufferSize = 512 << 10
	maxEvents      = 512
	keepBuffer     = 64 << 10
)

// A Handler reacts to what happens on a connection.
type Handler interface {
	// Opened is called once a dialled connection is established.
	Opened(c *Conn)
	// Data is called with unread input and returns how many bytes it used.
	// The rest is presented again, in front of the next input.
	Data(c *Conn, b []byte) int
	// Drained is called when output that had been blocked is on its way.
	Drained(c *Conn)
	// Closed is called once, after the connection has gone.
	Closed(c *Conn, err error)
}

// Conn is a non-blocking TCP connection. It is embedded by value in its owner.
type Conn struct {
	H       Handler
	in      []byte // input that Data has left over
	out     []byte // output that the socket has not accepted
	fd      int32
	opening bool
	open    bool
	paused  bool
	missed  bool // input arrived while paused
}

// Open reports whether the connection is established.
func (c *Conn) Open() bool { return c.open && !c.opening }

// Blocked reports whether output is waiting for room in the socket.
func (c *Conn) Blocked() bool { return len(c.out) > 0 }

// Pending returns the number of output bytes waiting for room in the socket.
func (c *Conn) Pending() int { return len(c.out) }

// Loop is an event loop.
type Loop struct {
	Now      int64 // nanoseconds since the loop was made, refreshed around events
	start    time.Time
	ep       int
	conns    []*Conn // by file descriptor
	events   [maxEvents]syscall.EpollEvent
	buf      []byte
	listener int
	newConn  func() *Conn
}

// New returns a loop. The caller must use it from one goroutine, which it should
// lock to its thread.
func New() (*Loop, error) {
	ep, err := syscall.EpollCreate1(syscall.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll_create1: %w", err)
	}
	// Wake up on time, not up to 50 microseconds late.
	_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	return &Loop{start: time.Now(), ep: ep, buf: make([]byte, readBufferSize), listener: -1}, nil
}

// Tick refreshes Now.
func (l *Loop) Tick() int64 {
	l.Now = int64(time.Since(l.start))
	return l.Now
}

// Close closes the loop and its connections.
func (l *Loop) Close() {
	for _, c := range l.conns {
		if c != nil {
			l.Drop(c)
		}
	}
	_ = syscall.Close(l.ep)
	if l.listener >= 0 {
		_ = syscall.Close(l.listener)
	}
}

// Wait handles one round of events. It waits for at most d, not at all when d
// is not positive.
func (l *Loop) Wait(d time.Duration) error {
	// This system call has 64-bit fields on all platforms.
	d = max(d, 0)
	ts := struct{ seconds, nanoseconds int64 }{int64(d / time.Second), int64(d % time.Second)}
	var n uintptr
	var errno syscall.Errno
	if d > 0 {
		n, _, errno = syscall.Syscall6(unix.SYS_EPOLL_PWAIT2, uintptr(l.ep),
			uintptr(unsafe.Pointer(&l.events[0])), maxEvents, uintptr(unsafe.Pointer(&ts)), 0, 0)
	} else { // returns at once: no need to tell the scheduler
		n, _, errno = syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT2, uintptr(l.ep),
			uintptr(unsafe.Pointer(&l.events[0])), maxEvents, uintptr(unsafe.Pointer(&ts)), 0, 0)
	}
	l.Tick()
	if errno == syscall.EINTR {
		return nil
	}
	if errno != 0 {
		return fmt.Errorf("epoll_pwait2: %w", errno)
	}
	for i := range l.events[:n] {
		ev := &l.events[i]
		if int(ev.Fd) == l.listener {
			l.acceptAll()
			continue
		}
		if c := l.conns[ev.Fd]; c != nil {
			l.handle(c, ev.Events)
		}
	}
	return nil
}

func (l *Loop) handle(c *Conn, ev uint32) {
	const broken = syscall.EPOLLRDHUP | syscall.EPOLLHUP | syscall.EPOLLERR
	if c.opening {
		if ev&syscall.EPOLLERR != 0 {
			l.drop(c, socketError(c.fd))
			return
		}
		if ev&syscall.EPOLLOUT == 0 {
			return
		}
		c.opening = false
		c.H.Opened(c)
	} else if ev&syscall.EPOLLOUT != 0 && len(c.out) > 0 {
		if !l.flush(c) {
			return
		}
		if len(c.out) == 0 {
			c.H.Drained(c)
		}
	}
	if c.open && ev&(syscall.EPOLLIN|broken) != 0 {
		if c.paused {
			c.missed = true
			return
		}
		l.read(c, ev&broken != 0)
	}
}

// read reads until the socket is empty. A read that returns less than it could
// has emptied it, unless the peer has closed: then only EOF tells.
func (l *Loop) read(c *Conn, toEOF bool) {
	for c.open && !c.paused {
		n, errno := transfer(syscall.SYS_READ, c, l.buf)
		switch {
		case errno == syscall.EAGAIN:
			return
		case errno == syscall.EINTR:
			continue
		case errno != 0:
			l.drop(c, errno)
			return
		case n == 0:
			l.drop(c, io.EOF)
			return
		}
		l.Tick()
		b := l.buf[:n]
		if len(c.in) > 0 {
			c.in = append(c.in, b...)
			b = c.in
		}
		l.feed(c, b)
		if n < len(l.buf) && !toEOF {
			return
		}
	}
	if c.open && c.paused {
		c.missed = true
	}
}

// feed hands b to c and keeps what c leaves over. b may be c.in itself.
func (l *Loop) feed(c *Conn, b []byte) {
	used := c.H.Data(c, b)
	if !c.open {
		return
	}
	rest := b[used:]
	if len(rest) == 0 && cap(c.in) > keepBuffer {
		c.in = nil
		return
	}
	c.in = append(c.in[:0], rest...)
}

// Pause stops reading from c, so that the peer's sending is held up.
func (l *Loop) Pause(c *Conn) { c.paused = true }

// Resume undoes Pause. It must not be called from within Data.
func (l *Loop) Resume(c *Conn) {
	if !c.paused {
		return
	}
	c.paused = false
	if len(c.in) > 0 && c.open {
		l.feed(c, c.in)
	}
	if c.missed && c.open && !c.paused {
		c.missed = false
		l.read(c, true)
	}
}

// Write sends p, or keeps what the socket does not accept until it does.
func (l *Loop) Write(c *Conn, p []byte) {
	if !c.open {
		return
	}
	if len(c.out) > 0 || c.opening {
		c.out = append(c.out, p...)
		return
	}
	for len(p) > 0 {
		n, errno := transfer(syscall.SYS_WRITE, c, p)
		switch errno {
		case 0:
			p = p[n:]
		case syscall.EINTR:
		case syscall.EAGAIN:
			c.out = append(c.out, p...)
			return
		default:
			l.drop(c, errno)
			return
		}
	}
}

// flush sends pending output. It reports whether the connection is still open.
func (l *Loop) flush(c *Conn) bool {
	p := c.out
	for len(p) > 0 {
		n, errno := transfer(syscall.SYS_WRITE, c, p)
		switch errno {
		case 0:
			p = p[n:]
		case syscall.EINTR:
		case syscall.EAGAIN:
			c.out = c.out[:copy(c.out, p)]
			return true
		default:
			l.drop(c, errno)
			return false
		}
	}
	if cap(c.out) > keepBuffer {
		c.out = nil
	}
	c.out = c.out[:0]
	return true
}

// Dial starts connecting c to addr. src is the local address to use, if valid.
// Opened or Closed tells the outcome; an error here means neither will.
func (l *Loop) Dial(c *Conn, addr netip.AddrPort, src netip.Addr) error {
	family := syscall.AF_INET
	if addr.Addr().Is6() {
		family = syscall.AF_INET6
	}
	fd, err := syscall.Socket(family, syscall.SOCK_STREAM|socketFlags, 0)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	fail := func(what string, err error) error {
		_ = syscall.Close(fd)
		return fmt.Errorf("%s: %w", what, err)
	}
	if err := syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1); err != nil {
		return fail("TCP_NODELAY", err)
	}
	if src.IsValid() && src.Is4() == addr.Addr().Is4() {
		// Choose the port at connect time, when only the 4-tuple must be unique.
		if err := syscall.SetsockoptInt(fd, syscall.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1); err != nil {
			return fail("IP_BIND_ADDRESS_NO_PORT", err)
		}
		if err := syscall.Bind(fd, sockaddr(netip.AddrPortFrom(src, 0))); err != nil {
			return fail("bind "+src.String(), err)
		}
	}
	c.fd = int32(fd)
	c.open = true
	c.opening = true
	c.in = nil
	c.out = nil
	c.paused = false
	c.missed = false
	if err := syscall.Connect(fd, sockaddr(addr)); err != nil &&
		!errors.Is(err, syscall.EINPROGRESS) {
		c.open = false
		return fail("connect "+addr.String(), err)
	}
	if err := l.register(c); err != nil {
		c.open = false
		return fail("epoll_ctl", err)
	}
	return nil
}

func (l *Loop) register(c *Conn) error {
	for int(c.fd) >= len(l.conns) {
		l.conns = append(l.conns, make([]*Conn, max(64, len(l.conns)))...)
	}
	l.conns[c.fd] = c
	ev := syscall.EpollEvent{Events: interest, Fd: c.fd}
	return syscall.EpollCtl(l.ep, syscall.EPOLL_CTL_ADD, int(c.fd), &ev)
}

// Drop closes c.
func (l *Loop) Drop(c *Conn) { l.drop(c, nil) }

func (l *Loop) drop(c *Conn, err error) {
	if !c.open {
		return
	}
	c.open, c.opening = false, false
	l.conns[c.fd] = nil
	_ = syscall.Close(int(c.fd))
	c.in, c.out = nil, nil
	c.H.Closed(c, err)
}

// Listen accepts connections on addr. newConn returns the Conn for each.
func (l *Loop) Listen(addr netip.AddrPort, newConn func() *Conn) error {
	family := syscall.AF_INET
	if addr.Addr().Is6() {
		family = syscall.AF_INET6
	}
	fd, err := syscall.Socket(family, syscall.SOCK_STREAM|socketFlags, 0)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	event := syscall.EpollEvent{Events: syscall.EPOLLIN, Fd: int32(fd)}
	// Accepted sockets inherit TCP_NODELAY.
	if err := cmp.Or(syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1),
		syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1),
		syscall.Bind(fd, sockaddr(addr))); err != nil {
		_ = syscall.Close(fd)
		return fmt.Errorf("bind %s: %w", addr, err)
	}
	if err := cmp.Or(syscall.Listen(fd, 4096),
		syscall.EpollCtl(l.ep, syscall.EPOLL_CTL_ADD, fd, &event)); err != nil {
		_ = syscall.Close(fd)
		return fmt.Errorf("listen on %s: %w", addr, err)
	}
	l.listener, l.newConn = fd, newConn
	return nil
}

func (l *Loop) acceptAll() {
	for range 256 {
		fd, _, err := syscall.Accept4(l.listener, socketFlags)
		if err != nil {
			return
		}
		c := l.newConn()
		c.fd = int32(fd)
		c.open = true
		if err := l.register(c); err != nil {
			l.drop(c, err)
		}
	}
}

func socketError(fd int32) error {
	v, err := syscall.GetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_ERROR)
	if err != nil {
		return err
	}
	return syscall.Errno(v)
}

func sockaddr(a netip.AddrPort) syscall.Sockaddr {
	if a.Addr().Is4() {
		return &syscall.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}
	}
	return &syscall.SockaddrInet6{Port: int(a.Port()), Addr: a.Addr().As16()}
}

// transfer reads or writes. That never blocks, so the scheduler need not know of it.
func transfer(call uintptr, c *Conn, b []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(call, uintptr(c.fd), uintptr(unsafe.Pointer(&b[0])),
		uintptr(len(b)))
	return int(n), errno
}

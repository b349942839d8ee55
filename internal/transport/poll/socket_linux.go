package poll

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// socket is a Conn. There is one for each idle client, so it is small.
type socket struct {
	*origin
	remote net.Addr
	fd     int32
	// users counts the system calls in progress, plus closing after Close. The descriptor is closed
	// when there are none, so that no call can reach another socket that has got the same number.
	users atomic.Int32

	// These are guarded by the Poller's lock.
	handler      Handler
	worker       *worker       // nil between turns
	readDeadline time.Duration // 0: none
	link         wheelLink
	waits        *waits // nil until a call blocks or there is a write deadline
	parked       bool   // it has a Handler, and neither has a turn nor is queued for one
	woken        bool   // something has happened since the turn began
	unusual      bool   // see unusualEvents

	// These belong to the goroutine that reads. drained: the last read has left nothing in the
	// kernel, so that more bytes cause an event. empty: it has found nothing.
	drained, empty bool
}

const closing = 1 << 30

// waits has what only blocking calls need.
type waits struct {
	read, write   chan struct{} // wake the call, which then tries again
	writeDeadline time.Duration
}

func (s *socket) ensureWaits() *waits {
	if s.waits == nil {
		s.waits = new(waits)
	}
	return s.waits
}

// happened handles events of epoll. The caller holds the Poller's lock.
func (s *socket) happened(events uint32) {
	s.unusual = s.unusual || events&unusualEvents != 0
	if s.waits != nil && events&(syscall.EPOLLOUT|unusualEvents) != 0 {
		syncx.Notify(s.waits.write)
	}
	if events&^syscall.EPOLLOUT != 0 {
		s.wake()
	}
}

// wake ends a wait for bytes, or queues a turn. The caller holds the Poller's lock.
func (s *socket) wake() {
	if s.parked {
		s.parked = false
		s.p.queue.push(turn{s, s.handler})
		return
	}
	s.woken = true
	if s.waits != nil {
		syncx.Notify(s.waits.read)
	}
}

// wakeFromOutside is wake for a caller that may not be an active worker.
func (s *socket) wakeFromOutside() {
	s.wake()
	if s.p.queue.n > 0 {
		s.p.ensureActive()
	}
}

func (s *socket) beginTurn(w *worker) {
	s.worker = w
	s.woken = false
	s.drained = false
	s.empty = false
}

func (s *socket) endTurn(again bool) {
	s.worker = nil
	if w := s.waits; w != nil && w.write == nil && w.writeDeadline == 0 {
		s.waits = nil // only a read has blocked, as in the handshake of TLS
	}
	if again {
		s.park(s.woken || !s.drained || s.unusual && !s.empty)
	}
}

// park lets the socket wait for its next turn, which is due at once if it is ready.
func (s *socket) park(ready bool) {
	s.parked = true
	switch {
	case ready || s.users.Load() >= closing:
		s.wake()
	case s.readDeadline != 0 && s.link.prev == nil:
		s.p.wheel.add(s, s.p.now())
	}
}

// Serve implements Conn.
func (s *socket) Serve(h Handler) {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	s.handler = h
	s.park(s.woken)
	if !s.parked {
		s.p.ensureActive()
	}
}

// Wake implements Conn.
func (s *socket) Wake() {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	s.wakeFromOutside()
}

// Detach implements Conn.
func (s *socket) Detach() {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	if s.worker != nil {
		s.p.detach(s.worker)
	}
}

// Later implements Conn.
func (s *socket) Later(h Handler) {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	s.p.queue.push(turn{handler: h})
	s.p.ensureActive()
}

// use reports whether the descriptor is open. If so, it stays open until the caller calls release.
func (s *socket) use() bool {
	for {
		n := s.users.Load()
		if n >= closing {
			return false
		}
		if s.users.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

func (s *socket) release() {
	if s.users.Add(-1) != closing {
		return
	}
	// A child process that is being started has the socket too, and would keep it in the instance.
	_ = s.p.epoll.control(syscall.EPOLL_CTL_DEL, int(s.fd), 0)
	_ = syscall.Close(int(s.fd)) // the descriptor is free even after an error
}

// Close implements net.Conn.
func (s *socket) Close() error {
	if !s.use() {
		return s.failed("close", net.ErrClosed)
	}
	defer s.release()
	s.users.Or(closing)
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	s.p.sockets[s.fd] = nil
	s.p.wheel.remove(s)
	if s.waits != nil {
		syncx.Notify(s.waits.write)
	}
	s.wakeFromOutside()
	return nil
}

// CloseWrite closes the writing side.
func (s *socket) CloseWrite() (err error) {
	if closed := s.Control(func(fd uintptr) {
		err = syscall.Shutdown(int(fd), syscall.SHUT_WR)
	}); closed != nil {
		return closed
	}
	return os.NewSyscallError("shutdown", err)
}

// SetKeepAlive is that of net.TCPConn.
func (s *socket) SetKeepAlive(on bool) (err error) {
	var value int
	if on {
		value = 1
	}
	if closed := s.Control(func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_KEEPALIVE, value)
	}); closed != nil {
		return closed
	}
	return os.NewSyscallError("setsockopt", err)
}

// Control is that of syscall.RawConn.
func (s *socket) Control(f func(fd uintptr)) error {
	if !s.use() {
		return s.failed("raw-control", net.ErrClosed)
	}
	defer s.release()
	f(uintptr(s.fd))
	return nil
}

// Descriptor returns the number of the file descriptor, which may be closed.
func (s *socket) Descriptor() int { return int(s.fd) }

// failed returns the error that package net would.
func (s *socket) failed(op string, err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = os.NewSyscallError(op, errno)
	}
	return &net.OpError{Op: op, Net: s.addr.Network(), Source: s.addr, Addr: s.remote, Err: err}
}

// TryRead implements Conn.
func (s *socket) TryRead(b []byte) (int, error) {
	if !s.use() {
		return 0, s.failed("read", net.ErrClosed)
	}
	n, err := Receive(uintptr(s.fd), b)
	s.release()
	s.drained = n < len(b)
	s.empty = errors.Is(err, syscall.EAGAIN)
	switch {
	case n > 0 || len(b) == 0:
		return max(n, 0), nil
	case err == nil:
		return 0, io.EOF
	case s.empty: // a call that does not block is not interrupted
		return 0, nil
	}
	return 0, s.failed("read", err)
}

// TryWrite implements Conn.
func (s *socket) TryWrite(b []byte) (int, error) {
	if !s.use() {
		return 0, s.failed("write", net.ErrClosed)
	}
	n, err := Send(uintptr(s.fd), b)
	s.release()
	if err != nil && !errors.Is(err, syscall.EAGAIN) {
		return 0, s.failed("write", err)
	}
	return max(n, 0), nil
}

// Read implements net.Conn.
func (s *socket) Read(b []byte) (int, error) {
	for {
		if err := s.AwaitRead(); err != nil {
			return 0, err
		}
		if n, err := s.TryRead(b); n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
	}
}

// AwaitRead implements Conn.
func (s *socket) AwaitRead() error {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	for {
		if err := s.check("read", s.readDeadline); err != nil {
			return err
		}
		if s.woken || !s.empty {
			s.woken = false
			s.drained = false
			s.empty = false
			return nil
		}
		s.sleep(&s.ensureWaits().read, s.readDeadline)
	}
}

// check returns an error if the socket is closed or the deadline has passed.
func (s *socket) check(op string, deadline time.Duration) error {
	switch {
	case s.users.Load() >= closing:
		return s.failed(op, net.ErrClosed)
	case deadline != 0 && deadline <= s.p.now():
		return s.failed(op, os.ErrDeadlineExceeded)
	}
	return nil
}

// sleep waits for a notification or the deadline. It releases the Poller's lock meanwhile.
func (s *socket) sleep(c *chan struct{}, deadline time.Duration) {
	if *c == nil {
		*c = make(chan struct{}, 1)
	}
	if s.worker != nil {
		s.p.detach(s.worker)
	}
	notified := *c
	s.p.mu.Unlock()
	defer s.p.mu.Lock()
	if deadline == 0 {
		<-notified
		return
	}
	timer := time.NewTimer(deadline - s.p.now())
	defer timer.Stop()
	select {
	case <-notified:
	case <-timer.C:
	}
}

// Write implements net.Conn.
func (s *socket) Write(b []byte) (written int, err error) {
	for full := false; ; full = true {
		if err := s.awaitWrite(full); err != nil {
			return written, err
		}
		n, err := WriteInBulk(b[written:], s.TryWrite)
		written += n
		if err != nil || written == len(b) {
			return written, err
		}
	}
}

// AwaitWrite implements Conn.
func (s *socket) AwaitWrite() error { return s.awaitWrite(true) }

// awaitWrite checks the write deadline. If the socket is full, it first waits for room.
func (s *socket) awaitWrite(full bool) error {
	if full {
		s.p.mu.Lock()
		if w := s.ensureWaits(); w.write == nil {
			w.write = make(chan struct{}, 1) // before the event can come
		}
		s.p.mu.Unlock()
		// The event is asked for only now, because a Unix socket has one whenever the peer reads.
		if err := s.watch(readEvents | syscall.EPOLLOUT); err != nil {
			return err
		}
		defer s.watch(readEvents) //nolint:errcheck // needless events do no harm
	}
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	if s.waits == nil {
		return nil
	}
	if err := s.check("write", s.waits.writeDeadline); err != nil || !full {
		return err
	}
	s.sleep(&s.waits.write, s.waits.writeDeadline)
	return s.check("write", s.waits.writeDeadline)
}

// watch changes the events of the socket. Those that apply already are reported again.
func (s *socket) watch(events uint32) error {
	if !s.use() {
		return s.failed("write", net.ErrClosed)
	}
	defer s.release()
	return s.p.epoll.control(syscall.EPOLL_CTL_MOD, int(s.fd), events)
}

// farthest limits deadlines, so that the wheel's arithmetic cannot overflow.
const farthest = 100 * 365 * 24 * time.Hour

// deadline converts a time. The result is 0 only for the zero time.
func (p *Poller) deadline(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(p.now()+min(max(time.Until(t), -time.Hour), farthest), 1)
}

// SetReadDeadline implements net.Conn.
func (s *socket) SetReadDeadline(t time.Time) error {
	at := s.p.deadline(t)
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	if err := s.check("set", 0); err != nil {
		return err
	}
	s.readDeadline = at
	s.p.wheel.remove(s)
	switch now := s.p.now(); {
	case at != 0 && at <= now:
		s.wakeFromOutside()
	case at != 0 && s.parked:
		s.p.wheel.add(s, now)
	case s.waits != nil:
		syncx.Notify(s.waits.read)
	}
	return nil
}

// SetWriteDeadline implements net.Conn.
func (s *socket) SetWriteDeadline(t time.Time) error {
	at := s.p.deadline(t)
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	if at != 0 || s.waits != nil {
		s.ensureWaits().writeDeadline = at
		syncx.Notify(s.waits.write)
	}
	return s.check("set", 0)
}

// SetDeadline implements net.Conn.
func (s *socket) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

// LocalAddr implements net.Conn.
func (s *socket) LocalAddr() net.Addr { return s.addr }

// RemoteAddr implements net.Conn.
func (s *socket) RemoteAddr() net.Addr { return s.remote }

package wire

import (
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// progress extends the write deadline of a connection as long as the peer receives data. A write
// that blocks does not show this: the kernel lets it continue only when a large part of its buffer
// is free, which can take minutes with a slow peer. Therefore progress asks the kernel how many
// bytes are still to be sent.
type progress struct {
	nc      net.Conn
	socket  socket        // the socket below nc; nil if it is unknown
	setting *atomic.Int64 // the timeout of the Writer
	// writingSince is when WriteAll started to write the current part, in Unix nanoseconds, or 0.
	writingSince atomic.Int64

	mu      sync.Mutex
	timer   *time.Timer
	writing bool
	timeout time.Duration // of this write; 0: no limit
	until   time.Time     // the final deadline; zero: none
	unsent  int           // the result of the last call of the function unsent
}

// looks is how many times per timeout the kernel is asked.
const looks = 4

// begin starts to watch the progress of a write.
func (p *progress) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writing = true
	p.timeout = time.Duration(p.setting.Load())
	if p.timeout == 0 || p.socket == nil {
		return
	}
	p.unsent = unsent(p.socket)
	if p.timer == nil {
		p.timer = time.AfterFunc(p.timeout/looks, p.look)
	} else {
		p.timer.Reset(p.timeout / looks)
	}
}

// end removes the deadline, which would make a later Try fail, or an answer of TLS or WebSocket.
func (p *progress) end() {
	p.mu.Lock()
	p.writing = false
	if p.timer != nil {
		p.timer.Stop()
	}
	p.mu.Unlock()
	_ = p.extend() // if this fails, the next write fails too
}

func (p *progress) look() {
	if p.hasMoved() {
		_ = p.extend() // fails only if the connection is closed; then the write fails too
	}
}

// hasMoved reports whether the peer has received data since the last call.
func (p *progress) hasMoved() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.writing {
		return false
	}
	n := unsent(p.socket)
	moved := n < p.unsent
	p.unsent = n
	p.timer.Reset(p.timeout / looks)
	return moved
}

// extend extends the deadline, before or after a part is written. It holds no lock while it calls
// the connection, which may have any implementation.
func (p *progress) extend() error {
	for {
		at := p.due()
		if !at.IsZero() && !time.Now().Before(at) {
			return os.ErrDeadlineExceeded
		}
		if err := p.nc.SetWriteDeadline(at); err != nil {
			return err
		}
		// Otherwise the write has started or ended in the meantime, or finish was called.
		if now := p.due(); now.IsZero() == at.IsZero() && !now.Before(at) {
			return nil
		}
	}
}

// due returns the time at which the connection must have made progress, or the zero time for never.
func (p *progress) due() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.until
	if p.writing && p.timeout > 0 {
		if next := time.Now().Add(p.timeout); at.IsZero() || next.Before(at) {
			at = next
		}
	}
	return at
}

// finish sets a final deadline, which is not extended.
func (p *progress) finish(at time.Time) {
	p.mu.Lock()
	p.until = at
	p.mu.Unlock()
	_ = p.nc.SetWriteDeadline(at) // fails only if the connection is closed
}

// socket gives access to a file descriptor, like syscall.RawConn.
type socket interface{ Control(func(fd uintptr)) error }

// socketOf returns the socket below nc, or nil if it is unknown.
func socketOf(nc net.Conn) socket {
	nc = Under(nc)
	if s, ok := nc.(socket); ok {
		return s
	}
	return rawConn(nc)
}

package lifecycle

import (
	"errors"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// listener is a listener that the broker accepts connections from.
type listener struct {
	listen.Managed
	name    string // its URL, or the address of a net.Listener of the program
	foreign bool   // created by the program, so that methods of its connections may block
	failure atomic.Pointer[acceptFailure]
	closed  atomic.Bool // by the broker
}

func (l *listener) close() (err error) {
	defer guard.AsError(&err)
	if l.closed.Swap(true) {
		return nil
	}
	return l.Close()
}

// acceptFailure is an error of Accept that is final, or that has lasted for a second.
type acceptFailure struct {
	err error
	at  time.Time
}

// maxAcceptDelay is the longest pause after an error of Accept.
const maxAcceptDelay = time.Second

func (l *listener) failing() bool {
	f := l.failure.Load()
	return f != nil && (errors.Is(f.err, net.ErrClosed) || time.Since(f.at) < 2*maxAcceptDelay)
}

// guardedAccept returns an error if a listener of the application panics.
func (l *listener) guardedAccept() (_ net.Conn, err error) {
	defer guard.AsError(&err)
	return l.Accept()
}

// Accept starts to accept connections from all listeners.
func (s *Listeners) Accept() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.accepting = true
	for _, l := range s.list {
		s.acceptFrom(l)
	}
}

// acceptFrom starts to accept connections from one listener. The caller holds s.mu.
func (s *Listeners) acceptFrom(l *listener) {
	s.cfg.Go(func() { s.accept(l) })
	s.cfg.Log.Info("listening", "address", l.Addr().String(), "listener", l.name)
}

// acceptsPerTurn is the number of connections after which accept lets the other goroutines run.
// Otherwise a storm would put thousands of handshakes before the heartbeats between the nodes.
const acceptsPerTurn = 16

// accept serves the connections of a listener until it is closed.
func (s *Listeners) accept(l *listener) {
	// The broker's own listeners apply the reserve themselves, and QUIC has one socket for all.
	network := l.Addr().Network()
	needsFiles := l.foreign && (strings.HasPrefix(network, "tcp") || network == "unix")
	delay := 5 * time.Millisecond
	for n := 1; ; n++ {
		if n%acceptsPerTurn == 0 {
			runtime.Gosched()
		}
		nc, err := l.guardedAccept()
		if err == nil {
			delay = 5 * time.Millisecond
			if needsFiles {
				nc = s.cfg.Files.Admit(nc)
			}
			s.cfg.Serve(nc, l.name, l.foreign)
			continue
		}
		if l.closed.Load() || s.cfg.Stage.Running() != nil {
			return
		}
		final := errors.Is(err, net.ErrClosed)
		if final || delay == maxAcceptDelay {
			l.failure.Store(&acceptFailure{err, time.Now()})
		}
		if final {
			s.cfg.Log.Error("a listener has ended, so this node is not ready", "listener", l.name,
				"error", err)
			return
		}
		// For example, there may be no free file descriptors. Connections that end free some.
		s.cfg.Log.Warn("accepting connections failed", "listener", l.name, "error", err)
		select {
		case <-time.After(delay):
			delay = min(2*delay, maxAcceptDelay)
		case <-s.done:
			return
		}
	}
}

// polled returns a listener whose connections are served in turns, or l if that is not possible.
// Only the broker may have the connections of l.
func (s *Listeners) polled(l net.Listener) net.Listener {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.poller == nil && !errors.Is(s.cfg.Stage.Running(), errs.ErrClosed) {
		var err error
		s.poller, err = poll.New()
		if err != nil && !errors.Is(err, errors.ErrUnsupported) {
			s.cfg.Log.Warn("each connection needs a goroutine, because epoll has failed",
				"error", err)
		}
	}
	if s.poller == nil {
		return l
	}
	return s.poller.Listener(l)
}

// ClosePoller is called when all connections have ended.
func (s *Listeners) ClosePoller() {
	s.mu.Lock()
	p := s.poller
	s.mu.Unlock()
	if p != nil {
		p.Close()
	}
}

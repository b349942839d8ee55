package raftlog

import (
	"sync"
	"time"
)

// inFlight counts the calls that wait for raft, and refuses new ones after close.
//
// When raft stops, it does not answer futures that it has already passed to the goroutine of the
// state machine, so a caller would wait forever. Therefore raft is stopped only when no caller
// waits. Without a majority, the futures fail as soon as the leader notices this, after a heartbeat
// timeout. If the state machine is too busy to answer in time, the calls are abandoned, and a
// goroutine remains for each.
type inFlight struct {
	mu      sync.Mutex
	count   int
	drained chan struct{} // nil before close; closed when no caller waits any more
	stopped chan struct{} // closed when raft has stopped
}

func newInFlight() inFlight { return inFlight{stopped: make(chan struct{})} }

// do calls fn on another goroutine, unless close was called. It returns when fn has returned, or
// when raft has stopped.
func (g *inFlight) do(fn func() error) error {
	g.mu.Lock()
	if g.drained != nil {
		g.mu.Unlock()
		return errClosed
	}
	g.count++
	g.mu.Unlock()
	answer := make(chan error, 1)
	go func() {
		answer <- fn()
		g.mu.Lock()
		defer g.mu.Unlock()
		g.count--
		if g.count == 0 && g.drained != nil {
			close(g.drained)
		}
	}()
	select {
	case err := <-answer:
		return err
	case <-g.stopped:
		return errClosed
	}
}

// abandon ends all remaining calls after raft has stopped.
func (g *inFlight) abandon() { close(g.stopped) }

// close refuses new calls, and waits for a limited time until no caller waits.
func (g *inFlight) close(limit time.Duration) {
	g.mu.Lock()
	g.drained = make(chan struct{})
	if g.count == 0 {
		close(g.drained)
	}
	g.mu.Unlock()
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-g.drained:
	case <-t.C:
	}
}

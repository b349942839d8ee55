package engine

import (
	"context"
	"runtime"
	"sync"
)

// lateFlush writes acknowledgements that become ready on another goroutine than that of their
// connection. One event often completes many messages. One goroutine writes all of them, so that
// the acknowledgements for a connection are sent in one write.
type lateFlush struct {
	mu    sync.Mutex
	conns []*conn // each at most once, since it is marked dirty
	wake  chan struct{}
}

// add has c flushed soon, which the caller has just marked dirty. The caller holds no lock.
func (l *lateFlush) add(c *conn) {
	l.mu.Lock()
	l.conns = append(l.conns, c)
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// run flushes connections until ctx ends. Remaining acknowledgements are written when their
// connections end.
func (l *lateFlush) run(ctx context.Context) {
	for {
		select {
		case <-l.wake:
		case <-ctx.Done():
			return
		}
		runtime.Gosched() // more acknowledgements may become ready for the same connections
		l.mu.Lock()
		conns := l.conns
		l.conns = nil
		l.mu.Unlock()
		for _, c := range conns {
			c.flush()
		}
	}
}

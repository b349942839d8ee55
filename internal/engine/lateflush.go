package engine

import (
	"context"
	"runtime"
)

// lateFlush writes acknowledgements that become ready on another goroutine than that of their
// connection. One event often completes many messages. One goroutine writes all of them, so that
// the acknowledgements for a connection are sent in one write.
type lateFlush struct {
	conns *batcher[*conn] // each at most once, since it is marked dirty
}

// add has c flushed soon, which the caller has just marked dirty. The caller holds no lock.
func (l *lateFlush) add(c *conn) { l.conns.add(c) }

// run flushes connections until ctx ends. Remaining acknowledgements are written when their
// connections end.
func (l *lateFlush) run(ctx context.Context) {
	for l.conns.wait(ctx) {
		runtime.Gosched() // more acknowledgements may become ready for the same connections
		for _, c := range l.conns.take() {
			c.flush()
		}
	}
}

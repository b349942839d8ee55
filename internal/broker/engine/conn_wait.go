package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// The channels and contexts of a connection are created when somebody waits, since an idle
// connection needs none.

// waiters has the channels of a connection. stopped and idle are guarded by Conn.mu.
type waiters struct {
	wake    chan struct{} // see woken
	stopped chan struct{} // see Conn.stopped; may be nil
	idle    chan struct{} // closed when no goroutine is writing; may be nil
}

func (c *Conn) ensureWaiters() *waiters {
	if c.waiters.Load() == nil {
		w := &waiters{wake: make(chan struct{}, 1)}
		w.wake <- struct{}{} // wakeReader may have been called before
		c.waiters.CompareAndSwap(nil, w)
	}
	return c.waiters.Load()
}

// woken returns the channel on which the reader waits for acknowledgements to be sent, or for the
// connection to be closed. It may be woken for no reason.
func (c *Conn) woken() <-chan struct{} {
	c.mayBlock()
	return c.ensureWaiters().wake
}

// wakeReader wakes a reader that waits on the channel of woken.
func (c *Conn) wakeReader() {
	if w := c.waiters.Load(); w != nil {
		syncx.Notify(w.wake)
	}
}

// stopped returns a channel that is closed when the connection no longer uses the session.
func (c *Conn) stopped() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := c.ensureWaiters()
	if w.stopped == nil {
		w.stopped = make(chan struct{})
		if c.hasStopped {
			close(w.stopped)
		}
	}
	return w.stopped
}

func (c *Conn) markStopped() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasStopped = true
	if w := c.waiters.Load(); w != nil && w.stopped != nil {
		close(w.stopped)
	}
}

// context returns a context for everything that the connection waits for, except reading: hooks,
// the store, other nodes. It ends when the connection is kicked, and when the broker has drained.
func (c *Conn) context() context.Context {
	c.mayBlock()
	ctx := c.ctx.Lasting(c.b.hookValues)
	if c.b.life.Err() != nil {
		c.ctx.End()
	}
	return ctx
}

// contextUntil is context with a deadline. After cancel, the connection keeps no memory for it.
func (c *Conn) contextUntil(deadline time.Time) (_ context.Context, cancel func()) {
	c.mayBlock()
	ctx, cancel := c.ctx.WithDeadline(c.b.hookValues, deadline)
	if c.b.life.Err() != nil {
		c.ctx.End()
	}
	return ctx, cancel
}

// waitContext is the result of Conn.context, for calls that seldom wait. It is created only if they
// do.
type waitContext Conn

// Done implements context.Context.
func (w *waitContext) Done() <-chan struct{} { return (*Conn)(w).context().Done() }

// Err implements context.Context.
func (w *waitContext) Err() error {
	if w.ctx.IsOver() || w.b.life.Err() != nil {
		return context.Canceled
	}
	return nil
}

// Deadline implements context.Context.
func (*waitContext) Deadline() (_ time.Time, ok bool) { return time.Time{}, false }

// Value implements context.Context.
func (w *waitContext) Value(key any) any { return w.b.hookValues.Value(key) }

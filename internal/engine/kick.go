package engine

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// kicked says why a connection is being closed.
type kicked struct {
	code      packets.ReasonCode
	reason    string
	reference string // Server Reference
	silent    bool   // without a DISCONNECT
	// hearOut lets the reader handle the packets that have already arrived; see hearout.go.
	hearOut bool
}

// kick closes the connection. It may be called on any goroutine and with any lock held. Only the
// first call counts, except that a call without hearOut replaces one with it.
func (c *conn) kick(k kicked) {
	for {
		old := c.order.Load()
		if old != nil && (!old.hearOut || k.hearOut) {
			return
		}
		if c.order.CompareAndSwap(old, &k) {
			break
		}
	}
	c.wakeReader()
	if !k.hearOut {
		c.waits.end()
	}
	if c.rd.IsSocket() {
		c.interruptRead()
		return
	}
	// It may be code of the embedder, which may block. It returns when the connection is closed.
	go c.interruptRead()
}

// interruptRead wakes a reader that waits for bytes.
func (c *conn) interruptRead() {
	// This fails only on a closed connection, and then the read fails as well.
	_ = c.nc.SetReadDeadline(time.Unix(1, 0))
}

// kickedHard reports whether the connection must end now, without handling packets that have
// arrived.
func (c *conn) kickedHard() bool {
	k := c.order.Load()
	return k != nil && !k.hearOut
}

func (c *conn) kickedEnd(k *kicked) ended {
	return ended{
		code: k.code, reason: k.reason, reference: k.reference, notify: !k.silent,
		err: errors.New("ended by the server: " + k.code.String()),
	}
}

// context returns a context for everything that the connection's goroutine waits for, except
// reading: hooks, the store, other nodes. It ends when the connection is kicked, and when the
// broker has drained.
func (c *conn) context() context.Context {
	ctx := c.waits.context()
	if c.b.life.Err() != nil {
		c.waits.end()
	}
	return ctx
}

// waits creates the context of a connection when it is first needed, since idle connections need
// none.
type waits struct {
	mu     sync.Mutex
	ctx    context.Context
	cancel context.CancelFunc
	over   bool
}

func (w *waits) context() context.Context {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx == nil {
		w.ctx, w.cancel = context.WithCancel(context.Background())
		if w.over {
			w.cancel()
		}
	}
	return w.ctx
}

// end ends the context, also if it is created later.
func (w *waits) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.over = true
	if w.cancel != nil {
		w.cancel()
	}
}

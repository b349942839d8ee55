package engine

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/transport/poll"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// errConnClosed means that the connection has ended, or no longer has its session.
var errConnClosed = errors.New("shoal: connection ended")

// closeReason says why a connection is being closed.
type closeReason struct {
	code      packets.ReasonCode
	reason    string
	reference string // Server Reference; that of a node, unless verbatim is set
	verbatim  bool
	silent    bool // without a DISCONNECT
	isRevoked bool // the user has lost its rights, so the will is not published
	// drainInput lets the reader handle the packets that have already arrived; see Conn.drainInput.
	drainInput bool
	// ackTimeout, if it is set, is how long the connection stays open for the acknowledgements of
	// the messages that it has accepted. The client would otherwise send those messages again.
	ackTimeout time.Duration
}

// firmness orders the reasons by how little a connection may still do before it is closed.
func (why *closeReason) firmness() int {
	switch {
	case why.drainInput:
		return 0
	case why.ackTimeout > 0:
		return 1
	}
	return 2
}

// kick closes the connection. It may be called on any goroutine and with any lock held. A later
// call counts only if its reason is firmer.
func (c *Conn) kick(why closeReason) {
	for {
		old := c.closing.Load()
		if old != nil && why.firmness() <= old.firmness() {
			return
		}
		if c.closing.CompareAndSwap(old, &why) {
			break
		}
	}
	if !why.drainInput {
		c.ctx.End()
	}
	c.alertReader()
}

// alertReader wakes the reader, whether it waits for bytes or on the channel of woken.
func (c *Conn) alertReader() {
	c.wakeReader()
	if c.rd.IsSocket() {
		c.interruptRead()
		return
	}
	// It may be user code, which may block. It returns when the connection is closed.
	go c.interruptRead()
}

// interruptRead wakes a reader that waits for bytes.
func (c *Conn) interruptRead() {
	// This fails only on a closed connection, and then the read fails as well.
	_ = c.nc.SetReadDeadline(time.Unix(1, 0))
}

// cutOff closes the network connection without waiting for the reader.
func (c *Conn) cutOff() {
	nc := c.nc
	if _, ok := nc.(poll.Conn); ok {
		nc = wire.Under(nc) // the layers above are closed by the reader
	}
	_ = nc.Close()
}

// mustCloseNow reports whether the connection must end now, without handling packets that have
// arrived.
func (c *Conn) mustCloseNow() bool {
	why := c.closing.Load()
	return why != nil && !why.drainInput
}

func (c *Conn) endFor(why *closeReason) *connEnd {
	reference := why.reference
	if !why.verbatim {
		reference = c.b.referenceFor(*c.listener, reference)
	}
	return &connEnd{
		code: why.code, reason: why.reason, reference: reference, notify: !why.silent,
		err: errors.New("ended by the server: " + why.code.String()),
	}
}

// When a client connects again, its old connection may have packets that the broker has not read
// yet: messages, an UNSUBSCRIBE, a DISCONNECT. The old connection's reader handles them first,
// within the limits below. Only then does the broker decide what happens to the will and the
// session. If the old connection does not end in time, it is closed.

const (
	// drainInputBytes is how much is read from the old connection.
	drainInputBytes = 8 << 20
	// DrainInputTimeout is how long that may take.
	DrainInputTimeout = time.Second
	// drainInputQuiet is how long a read of the remaining bytes may take on a connection that is
	// not a socket.
	drainInputQuiet = 20 * time.Millisecond
)

// drainInput closes the connection after its reader has handled the packets that have arrived. It
// returns when the connection has ended, or when that takes too long.
func (c *Conn) drainInput(ctx context.Context) {
	c.kick(closeReason{code: packets.SessionTakenOver, reason: reasonTakenOver, drainInput: true})
	c.awaitStopped(ctx, DrainInputTimeout)
}

const reasonTakenOver = "another connection uses this Client Identifier"

const reasonWriteTimeout = "the client has read nothing within the write timeout"

// closeUnwritable closes the connection after a write has failed. Unless that was a timeout, the
// client may have left after packets that were not read yet, such as a DISCONNECT [MQTT-3.14.4-3].
func (c *Conn) closeUnwritable(err error) {
	why := closeReason{code: packets.UnspecifiedError, silent: true}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		why.reason = reasonWriteTimeout
		c.kick(why)
		return
	}
	c.kick(closeReason{code: why.code, silent: true, drainInput: true})
	c.b.wg.Go(func() {
		if !c.awaitStopped(c.b.life, DrainInputTimeout) {
			c.kick(why)
		}
	})
}

// awaitStopped reports whether the connection ends within limit.
//
//nolint:unparam // the two limits have the same value
func (c *Conn) awaitStopped(ctx context.Context, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-c.stopped():
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// readRemaining reads bytes that have already arrived on a connection that is being closed. It
// ends the connection if there are no more.
func (c *Conn) readRemaining(why *closeReason) *connEnd {
	if why.drainInput && c.readExtras().drainedBytes < drainInputBytes {
		n, err := c.rd.FillArrived(drainInputQuiet)
		c.ensureExtras().drainedBytes += n
		switch {
		case err != nil:
			return &connEnd{code: packets.UnspecifiedError, err: err}
		case n > 0:
			return nil
		}
	}
	return c.endFor(c.closing.Load())
}

// noteEnd is called before the connection leaves its session. It returns the function that tells
// the observers.
func (c *Conn) noteEnd(end *connEnd) (tell func()) {
	if !c.established || c.local != nil || len(c.b.hooks.Disconnected) == 0 {
		return func() {}
	}
	return c.b.endings.Add(c.clientID, func() {
		for _, observe := range c.b.hooks.Disconnected {
			c.b.guard.Call(func() { observe(c.info(), end.code, end.err, time.Since(c.started)) })
		}
	})
}

// number returns a number that is greater than that of the client's earlier connections. In a
// cluster it counts the commands that the node had applied, which include the connection's claim.
func (c *Conn) number() uint64 {
	if c.b.cluster != nil {
		return c.since / dedup.TimeAfter(1)
	}
	return c.since
}

// nextSince returns Conn.since for a connection that gets its session. A single broker takes the
// time in microseconds, so that it rises over a restart too.
func (b *Broker) nextSince() uint64 {
	if b.cluster != nil {
		return b.cluster.Clock().Next()
	}
	syncx.StoreMax(&b.lastSince, uint64(max(0, time.Now().UnixMicro())))
	return b.lastSince.Add(1)
}

package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// When a client connects again, its old connection may have packets that the broker has not read
// yet: messages, an UNSUBSCRIBE, a DISCONNECT. The old connection's reader handles them first,
// within the limits below. Only then does the broker decide what happens to the will and the
// session. If the old connection does not end in time, it is closed.

const (
	// hearOutBytes is how much is read from the old connection.
	hearOutBytes = 8 << 20
	// hearOutTime is how long that may take.
	hearOutTime = time.Second
	// hearOutQuiet is how long a read of the remaining bytes may take on a connection that is not
	// a socket.
	hearOutQuiet = 20 * time.Millisecond
	// cutOffTime is how long to wait until a connection that was closed has stopped, because it
	// may still be routing a message.
	cutOffTime = time.Second
)

// hearOut closes the connection after its reader has handled the packets that have arrived. It
// returns when the connection has ended, or when that takes too long.
func (c *conn) hearOut(ctx context.Context) {
	c.kick(kicked{code: packets.SessionTakenOver, reason: reasonTakenOver, hearOut: true})
	c.awaitStopped(ctx, hearOutTime)
}

const reasonTakenOver = "another connection uses this Client Identifier"

// awaitStopped reports whether the connection ends within limit.
func (c *conn) awaitStopped(ctx context.Context, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-c.stopped:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// hear reads bytes that have already arrived on a connection that is being closed. It returns
// false if there are no more.
func (c *conn) hear(k *kicked) (ended, bool) {
	if k.hearOut && c.heard < hearOutBytes {
		n, err := c.rd.FillArrived(hearOutQuiet)
		c.heard += n
		switch {
		case err != nil:
			return ended{code: packets.UnspecifiedError, err: err}, false
		case n > 0:
			return ended{}, true
		}
	}
	return c.kickedEnd(c.order.Load()), false
}

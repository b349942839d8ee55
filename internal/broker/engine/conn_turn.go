package engine

import (
	"github.com/shoalmq/shoal/internal/transport/poll"
	"github.com/shoalmq/shoal/packets"
)

// A poll.Conn has no goroutine. Its reader is a series of turns, each of which handles what has
// arrived, on a worker that serves other clients before and after. So the reader calls mayBlock
// before it waits or runs user code. Conn.context and Conn.woken do that for their callers.

// mayBlock makes sure that no other client waits for this one's reader.
func (c *Conn) mayBlock() {
	if p, ok := c.nc.(poll.Conn); ok {
		p.Detach()
	}
}

// turns is a Conn as a poll.Handler.
type turns Conn

// Ready implements poll.Handler.
func (t *turns) Ready() bool {
	c := (*Conn)(t)
	end := c.turn()
	if end != nil {
		c.mayBlock()
		c.finish(end)
	}
	return end == nil
}

// turn is Conn.serve, except that it returns nil where that waits for bytes. It reads only once,
// so that a busy client does not delay the others. The poller knows whether there is more.
func (c *Conn) turn() (end *connEnd) {
	defer c.recoverAs(&end)
	if !c.established {
		c.mayBlock()
		if end := c.open(); end != nil {
			return end
		}
		return c.handleBatch() // what came together with the CONNECT [MQTT-3.1.4-6]
	}
	if c.isCalled() && c.closing.Load() == nil {
		if end := c.releaseHeld(); end != nil {
			return end
		}
	}
	for why := c.closing.Load(); why != nil; why = c.closing.Load() {
		c.mayBlock()
		if end := c.readRemaining(why); end != nil {
			return end
		}
		if end := c.handleBatch(); end != nil {
			return end
		}
	}
	if end := c.checkMemoryForPacket(); end != nil {
		return end
	}
	n, err := c.rd.FillArrived(0)
	switch {
	case err != nil:
		return &connEnd{code: packets.UnspecifiedError, err: err}
	case c.mustCloseNow():
		return c.endFor(c.closing.Load())
	case n > 0:
		return c.handleBatch()
	}
	if end := c.checkTimeouts(); end != nil {
		return end
	}
	c.setDeadline(c.nextDue())
	return nil
}

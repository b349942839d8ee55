package engine

import (
	"time"

	"github.com/shoalmq/shoal/packets"
)

// A client that has not heard that a message was refused sends it again on its next connection. If
// the broker accepted a later message before that, subscribers would get it first. So a connection
// accepts no messages from the moment at which one is refused until the client has the answer.
// Answers are sent in the order of the messages, so this can take a while.

// untilAnswered is a value of conn.fenced that is not a reason code: the connection accepts
// messages again when the answers to refused ones are sent.
const untilAnswered = 1 << 8

// refused is called when a message is refused, or will be when it is settled. The caller holds
// s.mu.
func (c *conn) refused(slot *ackSlot, code packets.ReasonCode) {
	if !code.IsError() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	n := len(c.acks.waiting())
	if slot.pending != nil {
		n = c.acks.through(slot.pending)
	}
	switch {
	case n == 0: // it is answered, or came on an earlier connection
	case c.closesAt(slot, code):
		c.fenced.Store(uint32(code))
	default:
		c.acks.hold(n)
		c.fenced.CompareAndSwap(0, untilAnswered)
	}
}

// fenceUntilAllAnswered makes passFence wait for all answers that are pending now.
func (c *conn) fenceUntilAllAnswered() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks.hold(len(c.acks.waiting()))
	c.fenced.CompareAndSwap(0, untilAnswered)
}

// isOpen reports whether the connection accepts messages now or later. If not, it ends with the
// first result.
func (c *conn) isOpen() (ended, bool) {
	code := c.fenced.Load()
	if code == 0 || code == untilAnswered {
		return ended{}, true
	}
	return ended{code: packets.ReasonCode(code), err: errGone}, false
}

// passFence returns when the connection may accept a message with QoS 1 or 2. If it never will,
// passFence returns false and how the connection ends. Messages with QoS 0 need not wait, since
// there is no order between them and the others. Nor do messages that need no store while the store
// fails: those that need it, as the refused ones did, are still refused, and the answers may wait
// for the store.
func (c *conn) passFence(sc *scratch) (ended, bool) {
	if log := c.b.journal.storeLog(); c.fenced.Load() == 0 || (log != nil && log.refuses()) {
		return c.isOpen()
	}
	sc.flush()
	timer := time.NewTimer(servingPatience)
	defer timer.Stop()
	defer sc.lookAtClock()
	for {
		c.mu.Lock()
		if !c.acks.isHeld() {
			c.fenced.CompareAndSwap(untilAnswered, 0)
		}
		c.mu.Unlock()
		if end, ok := c.isOpen(); !ok || c.fenced.Load() == 0 {
			return end, ok
		}
		if k := c.order.Load(); k != nil {
			return c.kickedEnd(k), false
		}
		select {
		case <-c.wake: // kick wakes it as well
		case <-timer.C:
			return ended{code: packets.ServerBusy, err: errGone}, false
		}
	}
}

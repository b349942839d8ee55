package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/membership"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A client that was not told that a message was refused sends it again on its next connection. If
// the broker accepted a later message before that, subscribers would get it first. So a connection
// accepts no messages from the moment at which one is refused until the client has the answer.
// Answers are sent in the order of the messages, so this can take a while.
//
// A message that was refused because the store or a node fails will be published again even if the
// client gets the answer. So that answer waits for refusalDelay. If the client sends a further
// message meanwhile, it does not wait for answers, and more may be on their way. The connection is
// then closed without these refusals, and the client sends those messages again in their order.
// Messages that were accepted are answered before the close.

// These values of Conn.fenced are not reason codes. They end when the answers to the refused
// messages are sent.
const (
	waitUntilAcked  = 1 << 8 // further messages wait
	closeUntilAcked = 2 << 8 // a further message ends the connection
)

const refusalDelay = 250 * time.Millisecond

var errEarlierRefused = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "an earlier message could not be stored; connect again, and repeat the unacknowledged messages",
}

// isTemporary reports whether the message would be accepted if the store and the nodes worked.
func (slot *AckSlot) isTemporary() bool {
	return slot.Pending != nil && slot.Pending.code.IsError() ||
		slot.reason == errCannotStore.Reason
}

// delaysRefusal reports whether an answer that is ready must still wait. The caller holds s.mu and
// c.mu.
func (c *Conn) delaysRefusal(slot *AckSlot) bool {
	if !slot.isTemporary() || c.closesAt(slot, slot.code) || c.acks.refusalDue {
		return false
	}
	if c.acks.refusalTimer == nil {
		c.acks.refusalTimer = time.AfterFunc(refusalDelay, func() {
			c.s.resolving(func() {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.acks.refusalDue = true
			})
		})
	}
	return true
}

// withholdRefusals is called before the broker closes the connection. From now on, messages that
// are refused for the present get no answer, so that the client sends them again. The others are
// still answered.
func (c *Conn) withholdRefusals() {
	c.s.resolving(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.acks.withholds = true
	})
}

// refusalsSent lets the connection accept messages again. The caller holds c.mu.
func (c *Conn) refusalsSent() {
	c.acks.refusalTimer = nil
	c.acks.refusalDue = false
	c.fenced.CompareAndSwap(closeUntilAcked, 0)
}

// refused is called when a message is refused, or will be when its acknowledgement is complete. It
// fences the connection, so that no later message overtakes the refused one. The caller holds s.mu.
func (c *Conn) refused(slot *AckSlot, code packets.ReasonCode) {
	if !code.IsError() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	n := len(c.acks.waiting())
	if slot.Pending != nil {
		n = c.acks.through(slot.Pending)
	}
	switch {
	case n == 0: // it is answered, or came on an earlier connection
	case c.closesAt(slot, code):
		c.fenced.Store(uint32(code))
	case slot.Pending != nil || slot.isTemporary():
		c.acks.hold(n)
		_ = c.fenced.CompareAndSwap(0, closeUntilAcked) ||
			c.fenced.CompareAndSwap(waitUntilAcked, closeUntilAcked)
	default:
		c.acks.hold(n)
		c.fenced.CompareAndSwap(0, waitUntilAcked)
	}
}

// fenceUntilAllAcked makes passFence wait for all answers that are pending now.
func (c *Conn) fenceUntilAllAcked() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks.hold(len(c.acks.waiting()))
	c.fenced.CompareAndSwap(0, waitUntilAcked)
}

// checkFence ends the connection if it will never accept messages again.
func (c *Conn) checkFence() *connEnd {
	switch code := c.fenced.Load(); code {
	case 0, waitUntilAcked:
		return nil
	case closeUntilAcked:
		return c.protocolEnd(errEarlierRefused)
	default:
		end := &connEnd{code: packets.ReasonCode(code), err: errConnClosed}
		if end.code != packets.SessionTakenOver { // the takeover sends its own DISCONNECT
			end.reason = reasonInDoubt
			end.notify = true
		}
		return end
	}
}

// passFence returns when the connection may accept a message with QoS 1 or 2. If it never will,
// passFence returns how the connection ends. Messages with QoS 0 need not wait, since
// there is no order between them and the others.
func (c *Conn) passFence(batch *Batch) *connEnd {
	if c.fenced.Load() != waitUntilAcked {
		return c.checkFence()
	}
	batch.Flush()
	timer := time.NewTimer(membership.LeaseWait)
	defer timer.Stop()
	defer batch.updateClock()
	for {
		c.mu.Lock()
		if !c.acks.isHeld() {
			c.fenced.CompareAndSwap(waitUntilAcked, 0)
		}
		c.mu.Unlock()
		if end := c.checkFence(); end != nil || c.fenced.Load() == 0 {
			return end
		}
		if why := c.closing.Load(); why != nil {
			return c.endFor(why)
		}
		select {
		case <-c.woken(): // kick wakes it as well
		case <-timer.C:
			return &connEnd{
				code: packets.ServerBusy, err: errConnClosed, notify: true, reason: reasonInDoubt,
			}
		}
	}
}

// publishSequence identifies the messages of a connection: once one is refused, the later ones are
// too. Only the reader uses it.
type publishSequence struct {
	number uint64 // see session.SequenceID
	used   int64  // when the last message joined it, in Unix nanoseconds
}

// joinSequence is passFence, and then adds the routed message to the publish sequence of its
// connection.
func (c *Conn) joinSequence(batch *Batch) *connEnd {
	if c.fenced.Load() != 0 {
		if end := c.passFence(batch); end != nil {
			return end
		}
	}
	if !c.b.journal.steps().HasSequences() {
		return nil
	}
	// After a long pause, this node may have forgotten that the sequence has failed, while others
	// remember.
	paused := c.sequence.number != 0 && batch.nano-c.sequence.used >= int64(core.SequenceRetention)
	id := core.SequenceID{Origin: batch.routed.id.Origin, Number: c.sequence.number}
	if paused || c.b.cluster.failedSequences.Has(id) {
		batch.Flush()
		c.fenceUntilAllAcked()
		if end := c.passFence(batch); end != nil {
			return end
		}
		c.sequence.number = 0
	}
	if c.sequence.number == 0 {
		c.sequence.number = batch.routed.id.Number
	}
	c.sequence.used = batch.nano
	batch.routed.sequence = core.SequenceID{
		Origin: batch.routed.id.Origin,
		Number: c.sequence.number,
	}
	return c.checkFence()
}

// refuses reports whether the session refuses the routed message because the store fails, or has
// failed for an earlier message. The caller holds s.mu.
func (s *Session) refuses(batch *Batch, e *core.Entry) bool {
	// A message that is redelivered may already be acknowledged.
	return s.b.journal != nil && !batch.routed.groupsOnly && s.b.journal.RefusesEntry(s, batch, e)
}

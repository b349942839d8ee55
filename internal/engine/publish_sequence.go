package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// A client that was not told that a message was refused sends it again on its next connection. If
// the broker accepted a later message before that, subscribers would get it first. So a connection
// accepts no messages from the moment at which one is refused until the client has the answer.
// Answers are sent in the order of the messages, so this can take a while.

// untilAcked is a value of Conn.fenced that is not a reason code: the connection accepts
// messages again when the answers to refused ones are sent.
const untilAcked = 1 << 8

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
	default:
		c.acks.hold(n)
		c.fenced.CompareAndSwap(0, untilAcked)
	}
}

// fenceUntilAllAcked makes passFence wait for all answers that are pending now.
func (c *Conn) fenceUntilAllAcked() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks.hold(len(c.acks.waiting()))
	c.fenced.CompareAndSwap(0, untilAcked)
}

// isOpen reports whether the connection accepts messages now or later. If not, the connEnd says how
// it ends.
func (c *Conn) isOpen() (connEnd, bool) {
	code := c.fenced.Load()
	if code == 0 || code == untilAcked {
		return connEnd{}, true
	}
	return connEnd{code: packets.ReasonCode(code), err: ErrConnClosed}, false
}

// passFence returns when the connection may accept a message with QoS 1 or 2. If it never will,
// passFence returns false and how the connection ends. Messages with QoS 0 need not wait, since
// there is no order between them and the others. Nor do messages that need no store while the store
// fails: those that need it, as the refused ones did, are still refused, and the answers may wait
// for the store.
func (c *Conn) passFence(batch *Batch) (connEnd, bool) {
	if writer := c.b.journal.KVWriter(); c.fenced.Load() == 0 ||
		(writer != nil && writer.Refuses()) {
		return c.isOpen()
	}
	batch.Flush()
	timer := time.NewTimer(membership.LeaseWait)
	defer timer.Stop()
	defer batch.updateClock()
	for {
		c.mu.Lock()
		if !c.acks.isHeld() {
			c.fenced.CompareAndSwap(untilAcked, 0)
		}
		c.mu.Unlock()
		if end, ok := c.isOpen(); !ok || c.fenced.Load() == 0 {
			return end, ok
		}
		if why := c.closing.Load(); why != nil {
			return c.endFor(why), false
		}
		select {
		case <-c.wake: // kick wakes it as well
		case <-timer.C:
			return connEnd{code: packets.ServerBusy, err: ErrConnClosed}, false
		}
	}
}

// publishSequence identifies the messages of a connection: once one is refused, the later ones are
// too. Only the reader uses it.
type publishSequence struct {
	number uint64 // see series.ID
	used   int64  // when the last message joined it, in Unix nanoseconds
}

// joinSequence is passFence, and then adds the routed message to the publish sequence of its
// connection.
func (c *Conn) joinSequence(batch *Batch) (connEnd, bool) {
	end, ok := c.passFence(batch)
	if !ok || !c.b.journal.steps().HasSequences() {
		return end, ok
	}
	// After a long pause, this node may have forgotten that the sequence has failed, while others
	// remember.
	paused := c.sequence.number != 0 && batch.nano-c.sequence.used >= int64(series.Retention)
	id := series.ID{Origin: batch.routed.id.Origin, Number: c.sequence.number}
	if paused || c.b.cluster.failedSequences.Has(id) {
		batch.Flush()
		c.fenceUntilAllAcked()
		if end, ok = c.passFence(batch); !ok {
			return end, false
		}
		c.mu.Lock()
		if !c.acks.isHeld() { // passFence does not wait while the store fails here
			c.sequence.number = 0
		}
		c.mu.Unlock()
	}
	if c.sequence.number == 0 {
		c.sequence.number = batch.routed.id.Number
	}
	c.sequence.used = batch.nano
	batch.routed.sequence = series.ID{Origin: batch.routed.id.Origin, Number: c.sequence.number}
	return c.isOpen()
}

// refuses reports whether the session refuses the routed message because the store fails, or has
// failed for an earlier message. The caller holds s.mu.
func (s *Session) refuses(batch *Batch, e *core.Entry) bool {
	// A message that is redelivered may already be acknowledged.
	return s.b.journal != nil && !batch.routed.groupsOnly && s.b.journal.RefusesEntry(s, batch, e)
}

// RefusesInSequence reports whether the session refuses the routed message because the shared store
// fails, or has failed for an earlier message of its publish sequence. failed says that the store
// failed when the message arrived from another node. The caller holds s.mu.
func (s *Session) RefusesInSequence(batch *Batch, e *core.Entry, failed bool) bool {
	cl, id := s.b.cluster, batch.routed.sequence
	switch {
	case s.offered != nil && s.conn == nil && cl.MoveMayCommit(s.offered.at) &&
		!cl.sharedWriter.Full():
		// While the store fails, the publisher gets an error nevertheless.
		return cl.failedSequences.HadAt(id, s.offered.failedSequences)
	case s.stores(e) && (failed || cl.sharedWriter.Refuses()):
		cl.failedSequences.Add(id)
	case !cl.failedSequences.Has(id) || (!s.stores(e) && s.expiry == 0):
		return false
	}
	if s.offered != nil {
		s.offered.failedSequences = cl.failedSequences.Now()
	}
	return true
}

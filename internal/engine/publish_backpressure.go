package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/packets"
)

// Backpressure slows down a publisher that fills the queue of a subscriber. Its acknowledgements
// are delayed, for a time that package pace calculates. If it does not wait for them, the broker
// also pauses reading from its connection.

// holdBack delays the acknowledgement to the publisher because a queue is full.
func (r *Routed) holdBack(delay time.Duration, overfull bool) {
	r.delay, r.overfull = max(r.delay, delay), r.overfull || overfull
}

// holdBackAck delays the acknowledgement if the queues of slow but active subscribers are full. It
// does not delay that of a stored will, which must leave the store before its subscribers forget
// it.
func (b *Broker) holdBackAck(r *Routed) {
	if r.delay == 0 || r.id.Origin == storedWillOrigin {
		return
	}
	a := r.Pending()
	a.Add()
	b.HoldBack(a, r.delay)
}

// HoldBack delays the acknowledgement a by d. The caller has called a.Add for it.
func (b *Broker) HoldBack(a *ack.Pending, d time.Duration) {
	b.counters.HeldBack.Add(1)
	if !b.heldBack.Hold(a, d) {
		a.Finish(packets.Success) // the broker is stopping
	}
}

// MaxThrottle is the longest single pause in reading from a publisher that fills a queue.
const MaxThrottle = 100 * time.Millisecond

// manyAcks is the number of pending acknowledgements above which a publisher that fills a queue
// is no longer read.
const manyAcks = 64

// throttle pauses reading from a client that fills another client's queue, if that queue is far
// over its limits, or if the client has many unacknowledged messages. Without this, the queue
// would grow without limit, and the subscribers would get no processor time to empty it. There is
// no pause for a client whose own queue is full as well, because its next packets may be
// acknowledgements that empty it.
func (c *Conn) throttle(batch *Batch) {
	limit := min(batch.throttleFor/2, MaxThrottle)
	overfull := batch.overfull
	batch.throttleFor, batch.overfull = 0, false
	c.mu.Lock()
	overfull = overfull || len(c.acks.waiting()) > manyAcks
	c.mu.Unlock()
	if !overfull {
		return
	}
	if c.closing.Load() != nil || c.isOverfull() {
		return
	}
	batch.Flush()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	defer batch.updateClock()
	for {
		select {
		case <-c.wake:
			if c.closing.Load() != nil {
				return
			}
		case <-timer.C:
			return
		}
	}
}

// overfullAckFactor replaces the limit of awaitAcks by a multiple of it, for clients whose own
// queue is over its limits. Two clients that send each other messages could otherwise block each
// other.
const overfullAckFactor = 16

// isOverfull reports whether the client's own queue is over its limits.
func (c *Conn) isOverfull() bool {
	if c.s == nil {
		return false
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	return c.s.queue.Overfull()
}

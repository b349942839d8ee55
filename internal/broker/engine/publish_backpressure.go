package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

// Backpressure slows down a publisher that fills the queue of a subscriber. Its acknowledgements
// are delayed, for a time that package pace calculates. If it does not wait for them, the broker
// also pauses reading from its connection.

// lag has the subscribers of a message that have delayed publishers for longer than pace.Grace.
// They go on doing so only if that costs the others nothing.
type lag struct {
	slowest *Subscription // nil if no subscriber lags
	// delay and overfull are those of the fastest.
	delay    time.Duration
	overfull bool
	// withRoom counts the connected subscribers that took the message and had space for it.
	withRoom int32
}

// holdBack records what a full queue asks of the publisher.
func (r *Routed) holdBack(sub *Subscription, p pace.Pressure, policy limits.QueuePolicy,
	taken bool,
) {
	if taken && sub.connected() {
		r.lag.withRoom-- // deliver counts all that take the message
	}
	switch l := &r.lag; {
	case taken && p.Delay == 0: // too slow to wait for, but within Limits.BurstBytes
		sub.s.b.lagWarnings.Add("", sub.owner(), sub.filter)
	case !p.Lags || policy == limits.QueueWaitAlways:
		r.delay = max(r.delay, p.Delay)
		r.overfull = r.overfull || p.Overfull
	case l.slowest == nil:
		l.slowest = sub
		l.delay = p.Delay
		l.overfull = p.Overfull
	case p.Delay < l.delay:
		l.delay, l.overfull = p.Delay, p.Overfull
	default:
		l.slowest = sub
	}
}

// WeighLag decides whether subscribers that lag delay the routed message, when all subscribers on
// this node have it.
func (b *Broker) WeighLag(batch *Batch) {
	if batch.routed.lag.slowest != nil {
		b.weighLag(batch)
	}
}

func (b *Broker) weighLag(batch *Batch) {
	r := &batch.routed
	sub := r.lag.slowest
	if r.lag.withRoom > 0 || b.cluster != nil && b.cluster.node.HasOtherRoutes(batch, sub.filter) {
		b.lagWarnings.Add("", sub.owner(), sub.filter)
		return
	}
	r.delay = max(r.delay, r.lag.delay)
	r.overfull = r.overfull || r.lag.overfull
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
// acknowledgements that empty it. delay and overfull are those of the Routed message.
func (c *Conn) throttle(batch *Batch, delay time.Duration, overfull bool) {
	c.mu.Lock()
	overfull = overfull || len(c.acks.waiting()) > manyAcks
	c.mu.Unlock()
	if overfull && c.closing.Load() == nil && !c.isOverfull() {
		batch.Flush()
		c.pause(min(delay/2, MaxThrottle))
		batch.updateClock()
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
	c.s.lock()
	defer c.s.unlock()
	return c.s.queue.Overfull()
}

package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
)

// timing has the messages of a connection that are being timed. Times are Unix nanoseconds.
type timing struct {
	acks metrics.Sampler // used by the reader only

	// These are guarded by the session's lock. queued is the number of an entry that waits in the
	// queue since queuedAt, or 0.
	deliveries metrics.Sampler
	queued     uint64
	queuedAt   int64

	// outboxAt is when a message arrived that is now in the outbox, or 0. It is guarded by c.mu.
	outboxAt int64
}

// timeAck returns AckSlot.began for a PUBLISH of the batch.
func (c *Conn) timeAck(batch *Batch) int64 {
	if c.timing.acks.Due(batch.nano) {
		return batch.nano
	}
	return 0
}

// timeQueued may begin to time the entry that the queue has just taken. The caller holds s.mu.
func (s *Session) timeQueued(now int64) {
	if c := s.conn; c != nil && c.timing.queued == 0 && c.timing.deliveries.Due(now) {
		c.timing.queued = s.queue.Last()
		c.timing.queuedAt = now
	}
}

// timeSent is called when messages have gone from the queue to the outbox. The caller holds s.mu
// and c.mu.
func (c *Conn) timeSent() {
	t := &c.timing
	if t.queued == 0 {
		return
	}
	if next := c.s.queue.Unsent(); next == 0 || next > t.queued {
		t.queued = 0
		if c.out.Len() > 0 {
			t.outboxAt = t.queuedAt
		}
	}
}

// timeWritten is called when the outbox is about to be written. The caller holds c.mu.
func (c *Conn) timeWritten() {
	if at := c.timing.outboxAt; at != 0 {
		c.timing.outboxAt = 0
		c.b.counters.DeliverTime.Observe(time.Duration(c.b.Nano() - at))
	}
}

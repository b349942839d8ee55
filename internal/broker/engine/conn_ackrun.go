package engine

import (
	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// ackRun is a run of consecutive QoS 1 messages of one client that are in the same batch for
// another node, and went nowhere else. The other node accepts or refuses all of them together, so
// one ack.Pending is enough for them, and their acknowledgements are queued together.
//
// Consecutive QoS 1 messages whose acknowledgements wait for nothing are a run as well. That saves
// taking the locks of the publisher's session and connection for each.
//
// A run ends at the latest when the Batch is flushed. Any other answer to the client must end it
// before, since acknowledgements are sent in the order of the packets.
type ackRun struct {
	batch any          // identifies the batch
	wait  *ack.Pending // nil if no such run is open; an open run holds one count of it
	ids   []uint16     // packet identifiers
	ready []AckSlot    // the run that waits for nothing; empty unless wait is nil
	// room is how many more messages the Receive Maximum of the session allowed when it was last
	// asked. begun are those among them that the session has not counted yet.
	room, begun int
	leaseEpoch  uint64 // of this node when the first message was routed
}

// begin is core.Session.Begin without the session's lock. It returns false if the session must be
// asked.
func (run *ackRun) begin() bool {
	if run.wait == nil && len(run.ready) == 0 || run.begun >= run.room {
		return false
	}
	run.begun++
	return true
}

// Join records which batch for another node has the routed message, if the message may belong to a
// run. If the current run is in the same batch, they share one ack.Pending.
func (batch *Batch) Join(peerBatch any) {
	if !batch.routed.joins {
		return
	}
	if batch.run.wait != nil && batch.run.batch == peerBatch {
		batch.routed.wait = batch.run.wait
	}
	batch.routed.batch = peerBatch
}

// AllowRun decides whether the message may belong to a run. That requires oneNode (it goes to
// exactly one other node, and not for a shared group), and that its acknowledgement waits for
// nothing on this node.
func (r *Routed) AllowRun(oneNode bool) {
	r.joins = r.joins && oneNode && r.wait == nil && !r.store && r.delay == 0 &&
		r.lag.slowest == nil
}

// joinRun queues the acknowledgement of the routed message together with those of the run. If the
// message is in another batch, it starts a new run.
func (c *Conn) joinRun(batch *Batch, id uint16) {
	run := &batch.run
	if run.wait != batch.routed.wait {
		batch.endRun()
		r := &batch.routed
		run.batch = r.batch
		run.wait = r.wait
		run.leaseEpoch = r.leaseEpoch
	}
	run.ids = append(run.ids, id)
}

// queueReadyAcks ends a run that waits for nothing.
func (c *Conn) queueReadyAcks(batch *Batch) {
	s := c.s
	run := &batch.run
	s.lock()
	if s.serves(c) {
		s.queue.BeginMore(run.begun)
		c.queueAcks(batch, run.ready)
	}
	s.unlock()
	run.ready = run.ready[:0]
	run.room -= run.begun
	run.begun = 0
}

// endRun queues the acknowledgements of the run. They are sent when the other node has accepted the
// messages. If this node may have lost its lease meanwhile, there are no acknowledgements, as in
// Conn.closeWithoutAck. The caller holds no lock.
func (batch *Batch) endRun() {
	run, c := &batch.run, batch.conn
	if len(run.ready) > 0 {
		c.queueReadyAcks(batch)
	}
	a := run.wait
	if a == nil {
		return
	}
	batch.leaseInDoubt = batch.leaseInDoubt || !c.b.cluster.IsServingSince(run.leaseEpoch)
	if batch.leaseInDoubt {
		a.OnDone(func(packets.ReasonCode) {})
	} else {
		c.queueRunAcks(run, c.timeAck(batch))
	}
	*run = ackRun{ids: run.ids[:0], ready: run.ready, room: run.room - run.begun}
	a.Finish(packets.Success)
}

func (c *Conn) queueRunAcks(run *ackRun, began int64) {
	s := c.s
	a := publishAckOf(run.wait)
	slot := AckSlot{Type: packets.TypePubAck, Pending: &a.pending, began: began}
	a.s, a.slot = s, slot
	s.lock()
	defer s.unlock()
	if s.conn != c {
		return
	}
	s.queue.BeginMore(run.begun)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, slot.ID = range run.ids {
		c.acks.push(slot)
		slot.began = 0
	}
}

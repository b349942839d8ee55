package forward

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Rerouting has the messages that were in flight to nodes when these failed. It sends them to the
// successors, for the sessions that they restore (guarantee 5), and before newer messages
// (guarantee 8):
//
//  1. A node is evicted. From now on the queues to all possible successors are held.
//  2. Everything that was in flight to the failed node comes back, or has been accepted.
//  3. The messages are sent, the oldest first, to the nodes that have the sessions now.
//  4. The queues continue.
//
// If another node fails before the end, for example a successor, this starts again with step 1.
// What that node had been sent comes back too, and is sorted together with the rest.
type Rerouting struct {
	forwarder *Forwarder
	// changing is held while a node joins or is evicted, and while messages are sent to successors.
	// So all these messages see the same successors.
	changing sync.Mutex

	mu       sync.Mutex
	failures uint64 // that have begun so far
	open     int    // failures after which batches may still come back
	returned []ReturnedBatch
	busy     bool
	idle     syncx.Broadcast // nothing is left to do
}

// ReturnedBatch is a batch that a failed node has not accepted.
type ReturnedBatch struct {
	From  *Queue
	Batch *OutgoingBatch
}

// reroutePause is how long messages for a node that has restarted wait until the link to it is
// open.
const reroutePause = 20 * time.Millisecond

// Begin holds the queues to a node that is being evicted, and to its possible successors. It
// returns the number of batches that the failed node had been sent. It runs within ChangeMembers.
func (r *Rerouting) Begin(failed string, successors []string) (sent uint64) {
	r.mu.Lock()
	r.failures++
	r.open++
	r.mu.Unlock()
	for _, name := range successors {
		if name != failed && name != r.forwarder.Name() {
			r.forwarder.Peer(name).hold()
		}
	}
	return r.forwarder.Peer(failed).hold()
}

// Collect waits until everything that the failed node has not accepted has come back. sent is the
// result of Begin. restarts is set if the node is its own successor.
func (r *Rerouting) Collect(failed string, sent uint64, restarts bool) {
	// A message may just be being routed to the failed node.
	_ = r.forwarder.Routing().Wait(r.forwarder.Context())
	q := r.forwarder.Peer(failed)
	q.returnUnsent()
	_ = q.await(r.forwarder.Context(), func() bool { return q.sent.Through() >= sent })
	if restarts && r.forwarder.IsUp() {
		r.pause()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open--
	if r.open == 0 && !r.busy {
		r.busy = true
		r.forwarder.Spawn(r.run)
	}
}

func (r *Rerouting) pause() { r.forwarder.Sleep(reroutePause) }

// ChangeMembers calls apply, which applies the joining or the eviction of a node. Meanwhile no
// messages are sent to successors.
func (r *Rerouting) ChangeMembers(apply func()) {
	r.changing.Lock()
	defer r.changing.Unlock()
	apply()
}

// add adds a batch that a failed node has not accepted.
func (r *Rerouting) add(from *Queue, o *OutgoingBatch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.returned = append(r.returned, ReturnedBatch{from, o})
	if r.open == 0 && !r.busy {
		// The batch was sent before the link to the node was open.
		r.busy = true
		r.forwarder.Spawn(func() {
			r.pause()
			r.run()
		})
	}
}

// run sends what has come back to the successors, and then lets the queues continue. It returns
// early if another node is being evicted.
func (r *Rerouting) run() {
	for {
		r.mu.Lock()
		list := r.returned
		r.returned = nil
		r.mu.Unlock()
		for i := range list {
			r.forwarder.redeliverGroups(list[i].Batch) // other members get these
		}
		r.changing.Lock()
		if r.interrupt(list) {
			r.changing.Unlock()
			return
		}
		if len(list) == 0 {
			r.release()
			finished := r.finish() // before the next failure, which must start its own run
			r.changing.Unlock()
			if finished {
				return
			}
			continue
		}
		d := distribution{forwarder: r.forwarder, next: make(map[string]*OutgoingBatch)}
		d.distribute(list)
		r.changing.Unlock()
		d.finish()
		for i := range list {
			list[i].From.finish(list[i].Batch)
		}
	}
}

// interrupt ends run if a node is being evicted. Then list waits for what comes back from that
// node.
func (r *Rerouting) interrupt(list []ReturnedBatch) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open == 0 {
		return false
	}
	r.returned = append(r.returned, list...)
	r.busy = false
	return true
}

// release lets the queues continue. The caller holds r.changing.
func (r *Rerouting) release() {
	for _, q := range r.forwarder.allPeers() {
		q.release()
	}
}

// finish ends run, unless something has come back since. The caller holds r.changing.
func (r *Rerouting) finish() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.returned) > 0 {
		return false
	}
	r.busy = false
	if r.open == 0 {
		r.idle.WakeAll()
	}
	return true
}

// Await returns when the successors have been sent everything that failed nodes had not accepted.
// failures is the number of failures so far.
func (r *Rerouting) Await(ctx context.Context) (failures uint64, err error) {
	err = r.idle.Until(ctx, &r.mu, func() bool {
		failures = r.failures
		return r.open == 0 && !r.busy
	})
	return failures, err
}

// HasInFlight reports whether this node has messages that another node has not answered, including
// those that have come back from a failed one.
func (r *Rerouting) HasInFlight() bool {
	r.changing.Lock() // otherwise a message could pass to a queue that was looked at already
	defer r.changing.Unlock()
	return slices.ContainsFunc(r.forwarder.allPeers(), func(q *Queue) bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		return q.outstanding > 0
	})
}

// isIdleSince reports whether no node failed since Await returned failures.
func (r *Rerouting) isIdleSince(failures uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failures == failures && !r.busy
}

// hold makes messages for the node wait, and returns the number of batches that were sent before.
func (q *Queue) hold() (sent uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.held = true
	return q.sent.Last()
}

// release ends hold.
func (q *Queue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.held = false
	q.submitUnlessHeld()
}

// returnUnsent gives the unsent batches for the node to Rerouting, if the node has failed since.
// What was routed after the node had rejoined stays.
func (q *Queue) returnUnsent() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.endBatch()
	q.full = slices.DeleteFunc(q.full, func(o *OutgoingBatch) bool {
		if !q.forwarder.State().HasFailedSince(q.node, o.routedIndex) {
			return false
		}
		q.forwarder.rerouting.add(q, o)
		return true
	})
}

// distribution sends messages that have come back from failed nodes to the successors.
type distribution struct {
	forwarder *Forwarder
	messages  []returnedRecord
	next      map[string]*OutgoingBatch // by node
	own       []ReturnedMessage         // for sessions that this node restores
	ended     []completion
}

// returnedRecord is a message that has come back.
type returnedRecord struct {
	number     uint64 // of its ID, or 0 if another node has routed it first
	record     []byte
	wait       *ack.Pending
	batch      *OutgoingBatch
	successors []string
	failedAt   uint64 // the membership index at which its node was evicted
}

// completion is a message that needs no successor, or has none.
type completion struct {
	wait *ack.Pending
	code packets.ReasonCode
}

// maxReroutedBytes is the size in bytes above which a batch for a successor is complete.
const maxReroutedBytes = 256 << 10

// distribute sends the messages in the order in which this node had routed them. The caller holds
// Rerouting.changing.
func (d *distribution) distribute(list []ReturnedBatch) {
	for i := range list {
		d.read(list[i].From, list[i].Batch)
	}
	slices.SortStableFunc(d.messages, func(a, b returnedRecord) int {
		return cmp.Compare(a.number, b.number)
	})
	work := d.forwarder.b.NewBatch()
	defer work.Release()
	for i := range d.messages {
		d.toSuccessors(work, &d.messages[i])
	}
	for _, to := range slices.Sorted(maps.Keys(d.next)) {
		d.forwarder.Peer(to).forward(d.next[to])
	}
}

// read finds the messages of a batch, and their successors.
func (d *distribution) read(from *Queue, o *OutgoingBatch) {
	successors, failed := d.forwarder.State().SuccessorsOf(from.node, o.routedIndex)
	_, rd, err := OpenBatch(o.buf)
	switch {
	case d.forwarder.Context().Err() != nil || err != nil: // this node encoded it validly
		d.end(o.waits, packets.ServerShuttingDown)
		return
	case d.forwarder.isFromEarlierTerm(o) || len(successors) == 0:
		d.end(o.waits, packets.ServerUnavailable)
		return
	}
	for i := 0; rd.More(); {
		var fwd engine.Forwarded
		rest := rd.Rest()
		fwd.Read(rd, 0)
		if rd.Err() != nil {
			break
		}
		if !isAwaited(fwd.Packet.QoS, fwd.Origin) {
			continue
		}
		m := returnedRecord{
			record: rest[:len(rest)-len(rd.Rest())], wait: o.waits[i], batch: o,
			successors: successors,
			failedAt:   failed,
		}
		i++
		if fwd.ID.Origin == d.forwarder.b.Origin() {
			m.number = fwd.ID.Number
		}
		if fwd.Packet.QoS == 0 || fwd.IsGroupsOnly() {
			// Only another member of the group may get it; see redeliverGroups.
			d.end([]*ack.Pending{m.wait}, packets.Success)
			continue
		}
		d.messages = append(d.messages, m)
	}
}

func (d *distribution) end(waits []*ack.Pending, code packets.ReasonCode) {
	for _, a := range waits {
		d.ended = append(d.ended, completion{a, code})
	}
}

// toSuccessors adds a message to the next batch for each successor.
func (d *distribution) toSuccessors(work *engine.Batch, m *returnedRecord) {
	f := d.forwarder
	var fwd engine.Forwarded
	fwd.Read(codec.NewReader(m.record), work.Nano())
	sequenceFailed := f.FailedSequences().Has(fwd.Sequence)
	if sequenceFailed {
		// The failed node may have refused the message for a session that has moved on since.
		m.wait.Fail(packets.ServerUnavailable)
	}
	sessions := reroute.Target{
		FailoverIndex: m.failedAt, SentAt: m.batch.routedIndex,
		SeenBy:     f.unacked.sessionsWith(fwd.ID),
		FirstBatch: cmp.Or(fwd.FirstBatch, SerialOf(m.batch.buf).Number),
	}
	if fwd.FailoverIndex != 0 {
		sessions.FailoverIndex, sessions.SentAt = fwd.FailoverIndex, fwd.SentAt
	}
	r := work.Routed()
	r.BeginReturned(&fwd, sessions, sequenceFailed, work.Nano())
	for range len(m.successors) - 1 {
		m.wait.Add()
	}
	for _, to := range m.successors {
		if to == f.Name() {
			d.own = append(d.own, ReturnedMessage{
				Msg: r.Message(), Sequence: fwd.Sequence, To: sessions, Wait: m.wait,
			})
			continue
		}
		o := d.next[to]
		if o != nil && len(o.buf) > maxReroutedBytes {
			f.Peer(to).forward(o)
			o = nil
		}
		if o == nil {
			o = &OutgoingBatch{buf: NewBatchBuffer(), routedIndex: f.BegunIndex()}
			d.next[to] = o
		}
		o.buf = engine.AppendForward(o.buf, r, nil)
		o.waits = append(o.waits, m.wait)
		o.remember(f, r)
	}
}

// finish does what must not be done while the caller holds Rerouting.changing.
func (d *distribution) finish() {
	for i := range d.own {
		d.forwarder.failover.HoldReturned(d.own[i])
	}
	for _, e := range d.ended {
		e.wait.Finish(e.code)
	}
}

// redeliverGroups gives messages for shared groups to other members, after the node that had been
// chosen failed. Publishers get their acknowledgement when those have the messages.
func (f *Forwarder) redeliverGroups(o *OutgoingBatch) {
	picks := o.picks
	o.picks = nil
	if len(picks) == 0 || f.isFromEarlierTerm(o) {
		return
	}
	defer f.Routing().Leave(f.Routing().Enter())
	work := f.b.NewBatch()
	defer work.Release()
	has := f.State().Delivered.Has
	if o.redelivery { // a member on this node had the message before
		has = f.State().Delivered.HasAgreed
	}
	for i := range picks {
		for _, g := range picks[i].Groups {
			e := core.Entry{
				Msg: picks[i].Msg, QoS: picks[i].Msg.QoS, Share: g, PossiblyDelivered: true,
			}
			if has(e.Msg.Publisher, picks[i].Origin, dedup.GroupOf(g)) {
				continue // a member with a persistent session has it from the failed node
			}
			if f.unacked.GroupHas(picks[i].unacked, g) {
				continue
			}
			wait := picks[i].Wait
			wait.Add()
			f.b.RedeliverOne(work, &e, picks[i].Origin, false,
				func(given bool, code packets.ReasonCode) {
					if !given && !code.IsError() {
						f.b.Drops().Drop(metrics.DroppedEvent{
							TopicName: e.Msg.TopicName, QoS: e.QoS,
							Reason: metrics.DropSessionEnded,
						})
					}
					wait.Finish(code)
				})
		}
	}
}

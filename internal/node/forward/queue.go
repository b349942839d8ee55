package forward

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/packets"
)

// Queue has the messages for one other node: it collects them in batches, and sends these in
// order.
type Queue struct {
	forwarder *Forwarder
	node      string
	// These are PauseAbove and DropQoS0Above, or less with little memory.
	pauseAbove, dropQoS0Above int

	mu    *syncx.Mutex
	batch *OutgoingBatch
	spare spareBatch       // memory for the next batch
	full  []*OutgoingBatch // complete batches that wait because the queue is held, in order
	held  bool             // until older messages have been sent; see Rerouting
	// outstanding is the size of batch and of the batches that the node has not accepted yet, in
	// bytes.
	outstanding int
	qos0        int             // the part of outstanding that is in messages of QoS 0
	changed     syncx.Broadcast // outstanding has fallen
	// sent has the batches that were passed to the Replicator. A batch finishes when the node has
	// accepted or refused it, or when it has come back because the node failed.
	sent       syncx.Progress
	oldestSeen uint64 // by Stalled
	// redeliveries are the open batches of sent with OutgoingBatch.redelivery.
	redeliveries map[uint64]struct{}
	// refusedAt is when the node last refused a batch, in Unix nanoseconds of the broker's clock.
	refusedAt atomic.Int64
}

// separateFor is how long a batch has only one topic after the node has refused one. A batch has
// one result. So a message that its subscribers have got would otherwise be refused again and
// again, together with one for a session that cannot be stored.
const separateFor = time.Minute

// Bounds for the outstanding bytes to one node. Above DropQoS0Above of them in QoS 0 messages,
// further such messages are dropped. Above PauseAbove in other messages, connections that publish
// are no longer read.
const (
	DropQoS0Above = 64 << 20
	PauseAbove    = 32 << 20
)

// Flush passes the current batch to the Replicator.
func (q *Queue) Flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.submitUnlessHeld()
}

// submitUnlessHeld passes everything to the Replicator, unless the queue is held. The caller holds
// q.mu.
func (q *Queue) submitUnlessHeld() {
	if !q.held && (q.batch != nil || len(q.full) > 0) {
		q.submitAll()
	}
}

// spareBatch is the memory in which batches grow, one after another.
type spareBatch struct {
	buf   []byte
	waits []*ack.Pending
}

// maxSpareBytes is the size in bytes above which a batch keeps the memory in which it has grown.
const maxSpareBytes = 512 << 10

// submitAll passes the current batch to the Replicator, after those that have waited. The caller
// holds q.mu.
func (q *Queue) submitAll() {
	q.endBatch()
	for i, o := range q.full {
		q.full[i] = nil
		q.submit(o)
	}
	q.full = q.full[:0]
}

// endBatch completes the current batch. The batch moves to memory of its own size, which it needs
// until it is accepted. The caller holds q.mu.
func (q *Queue) endBatch() {
	o := q.batch
	if o == nil {
		return
	}
	q.batch = nil
	if len(o.buf) <= maxSpareBytes {
		q.spare = spareBatch{o.buf[:0], o.waits[:0]}
		o.buf = bytes.Clone(o.buf)
		o.waits = slices.Clone(o.waits)
		clear(q.spare.waits[:len(o.waits)])
	}
	q.full = append(q.full, o)
}

// submit passes a batch to the Replicator. The caller holds q.mu.
func (q *Queue) submit(o *OutgoingBatch) {
	code := packets.ServerUnavailable
	if !q.forwarder.isFromEarlierTerm(o) {
		number := q.sent.Last() + 1
		StampBatch(o.buf, BatchID{o.routedIndex, number})
		setSerial(o.buf, q.forwarder.b.NewID())
		if q.forwarder.Replicator().Forward(q.node, o.buf,
			func(err error) { q.accepted(o, number, err) }) {
			q.sent.Begin()
			q.noteRedelivery(o, number)
			return
		}
		if q.forwarder.IsLeaving() { // otherwise a disposable replica has abandoned its cluster
			code = packets.ServerShuttingDown
		}
	}
	// This runs on another goroutine, since the caller may hold locks that refuse needs.
	q.forwarder.Spawn(func() { q.refuse(o, code) })
}

// noteRedelivery adds a batch to redeliveries if it is one. The caller holds q.mu.
func (q *Queue) noteRedelivery(o *OutgoingBatch, number uint64) {
	if !o.redelivery {
		return
	}
	if q.redeliveries == nil {
		q.redeliveries = make(map[uint64]struct{})
	}
	q.redeliveries[number] = struct{}{}
}

// forward sends a batch with messages that come back from a failed node, perhaps this one. It does
// so even if the queue is held.
func (q *Queue) forward(o *OutgoingBatch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.count(len(o.buf), o.qos0)
	q.submit(o)
}

// ErrRefusedByAll is the answer to a batch of which no subscriber has got any message. Only the
// text of an error reaches the sender, which refuses the batch whether it knows this text or not.
var ErrRefusedByAll = errors.New("all recipients have refused all messages")

// ErrNoRoom is ErrRefusedByAll for a store that is full. A sender that does not know this text
// finds the other one at its end.
var ErrNoRoom = fmt.Errorf("the store is full: %w", ErrRefusedByAll)

// accepted handles the result of a batch.
func (q *Queue) accepted(o *OutgoingBatch, number uint64, err error) {
	held, isHeld := errs.As[*errs.HeldBack](err)
	switch {
	case err == nil:
		if last := q.finish(o); last && len(o.waits) == 1 {
			engine.FinishAckNow(o.waits[0], packets.Success)
		} else {
			engine.FinishAllAcks(o.waits, packets.Success)
		}
	case isHeld:
		q.finish(o)
		for _, a := range o.waits {
			q.forwarder.b.HoldBack(a, held.For)
		}
	case errors.Is(err, errs.ErrNodeLost):
		q.forwarder.rerouting.add(q, o)
	case errors.Is(err, errs.ErrClosed) && q.forwarder.IsLeaving():
		q.refuse(o, packets.ServerShuttingDown)
	case o.onlyNode && strings.HasSuffix(err.Error(), ErrNoRoom.Error()):
		q.refuse(o, packets.QuotaExceeded)
	case o.onlyNode && strings.HasSuffix(err.Error(), ErrRefusedByAll.Error()):
		q.refuse(o, engine.RefusedByAll)
	default: // the cluster has evicted the other node, or this one
		q.refuse(o, packets.ServerUnavailable)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sent.Finish(number)
	delete(q.redeliveries, number)
	q.notify()
}

// refuse finishes a batch whose messages nobody gets.
func (q *Queue) refuse(o *OutgoingBatch, code packets.ReasonCode) {
	q.refusedAt.Store(q.forwarder.b.Nano())
	q.forwarder.failSequences(o.buf)
	q.finish(o)
	engine.FinishAllAcks(o.waits, code)
}

// finish removes a batch from the outstanding ones, and reports whether it was the last one.
func (q *Queue) finish(o *OutgoingBatch) (last bool) {
	q.forwarder.unacked.Release(o.qos2)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.count(-len(o.buf), -o.qos0)
	q.notify()
	return q.outstanding == 0
}

// notify makes those who wait in await check their condition again. The caller holds q.mu.
func (q *Queue) notify() { q.changed.WakeAll() }

// isCongested reports whether publishers must pause. The caller holds q.mu.
func (q *Queue) isCongested() bool { return q.outstanding-q.qos0 >= q.pauseAbove }

// count changes the number of outstanding bytes, and the part of it that has QoS 0. The caller
// holds q.mu.
func (q *Queue) count(delta, qos0 int) {
	before := q.isCongested()
	q.outstanding += delta
	q.qos0 += qos0
	switch after := q.isCongested(); {
	case after && !before:
		q.forwarder.congested.Add(1)
	case before && !after:
		q.forwarder.congested.Add(-1)
	}
}

func (q *Queue) await(ctx context.Context, enough func() bool) error {
	return q.changed.Until(ctx, q.mu, enough)
}

// drain sends everything in the queue, and returns when the node has accepted it. If nodes fail
// meanwhile, it returns when their successors have been sent what they had not accepted.
func (q *Queue) drain(ctx context.Context) {
	for q.advance(ctx) {
	}
}

// advance sends everything in the queue, and waits until the node has accepted the oldest
// open batch. It returns false if there is none, or if the node has not accepted it in time.
func (q *Queue) advance(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, membership.LeaveTimeout)
	defer cancel()
	q.mu.Lock()
	through := q.sent.Through()
	q.mu.Unlock()
	last, err := q.sendAll(ctx)
	return last != 0 && err == nil &&
		q.await(ctx, func() bool { return q.sent.Through() > through }) == nil
}

// sendAll sends everything in the queue, after what failed nodes had not accepted. It returns
// the number of the last batch, or 0 if all batches are answered.
func (q *Queue) sendAll(ctx context.Context) (last uint64, err error) {
	for {
		failures, err := q.forwarder.rerouting.Await(ctx)
		if err != nil {
			return 0, err
		}
		q.Flush()
		q.mu.Lock()
		last = q.sent.Last()
		if last == q.sent.Through() {
			last = 0
		}
		q.mu.Unlock()
		if q.forwarder.rerouting.isIdleSince(failures) {
			return last, nil
		}
	}
}

// isIdle reports whether no batch is being filled or waits to be accepted. The caller holds q.mu.
func (q *Queue) isIdle() bool {
	return q.batch == nil && q.outstanding == 0 && len(q.sent.Open()) == 0 && !q.held
}

// Send appends the message to the next batch for the node.
func (q *Queue) Send(work *engine.Batch, groups []string) { q.SendTo(work, groups, false) }

// SendTo is Send. onlyNode says that no other node gets the message, this one included.
func (q *Queue) SendTo(work *engine.Batch, groups []string, onlyNode bool) {
	r := work.Routed()
	qos := r.QoS()
	q.forwarder.b.TraceHop(monitor.TraceForwarded, r, q.node)
	topic := "" // unless the message must not share its result with other topics
	if qos > 0 && work.Nano()-q.refusedAt.Load() < int64(separateFor) {
		topic = strings.Clone(r.Packet().TopicName)
	}
	q.mu.Lock()
	// Messages that may wait long for the receiver's store are sent in batches of their own, so
	// that other messages do not wait with them.
	if o := q.batch; o != nil && !o.accepts(r, topic, q.forwarder.b.IsSharded()) {
		q.endBatch()
		q.submitUnlessHeld()
	}
	if qos == 0 && q.qos0 > q.dropQoS0Above {
		q.mu.Unlock()
		q.forwarder.b.Drops().Drop(metrics.DroppedEvent{
			TopicName: r.Packet().TopicName,
			Reason:    metrics.DropPeerQueueFull,
		})
		return
	}
	first := q.batch == nil
	if first {
		q.batch = &OutgoingBatch{
			buf: appendBatchHeader(q.spare.buf), waits: q.spare.waits, redelivery: r.GroupsOnly(),
			fromEnded: r.FromEnded(), routedIndex: r.RoutedIndex(), onlyNode: true,
		}
		q.spare = spareBatch{}
	}
	o := q.batch
	o.onlyNode = o.onlyNode && onlyNode
	before := len(o.buf)
	if first {
		before = 0
	}
	o.buf = engine.AppendForward(o.buf, r, groups)
	size := len(o.buf) - before
	qos0 := 0
	if qos == 0 {
		qos0 = size
	}
	o.qos0 += qos0
	q.count(size, qos0)
	if isAwaited(qos, r.Origin()) {
		work.Join(o)
		a := r.Pending()
		a.Add()
		o.waits = append(o.waits, a)
		o.sequence = r.Sequence()
		o.topic = topic
		m := o.remember(q.forwarder, r)
		if len(groups) > 0 && qos > 0 {
			o.picks = append(o.picks, GroupPick{
				Groups: slices.Clone(groups), Msg: r.Message(), Wait: a,
				Origin: r.Origin(), unacked: m,
			})
		}
	}
	q.mu.Unlock()
	q.forwarder.b.Counters().Forwarded.Add(1)
	work.FlushLater(q, first)
}

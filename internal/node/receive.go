package node

import (
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Receive implements StateMachine.
func (sm *stateMachine) Receive(node string, data []byte, accepted func(error)) {
	n := (*clusterNode)(sm)
	if n.migration.isPending() {
		accepted(errMigrating) // the batch may have the first format
		return
	}
	id, r, err := forward.OpenBatch(data)
	if err != nil {
		n.Log().Error("cannot read messages from another node; check that the versions of the "+
			"nodes are compatible", "node", node, "error", err)
		accepted(err)
		return
	}
	index := id.Index
	// The sender may know of sessions that this node has yet to restore.
	if err := n.failovers.awaitReadableIndex(n.Context(), index); err != nil {
		if n.HasBegunLeaving() {
			return
		}
		accepted(err)
		return
	}
	if n.AwaitLease(n.Context(), index) != nil {
		return // the sender gives the messages to the successors; see WasEvictedSince
	}
	store, err := n.placement.viewStore(node, index)
	if err != nil || n.WasEvictedSince(index) {
		return
	}
	entered := n.Routing().Enter() // first, so that all who see the eviction wait for this
	if !n.State().IsCurrent(node, index) {
		n.Routing().Leave(entered)
		accepted(errs.Public(membership.ErrSentBeforeEviction))
		return
	}
	batch := n.b.NewBatch()
	nodeBatchOf(batch).store = store
	in := &inbound{n: n, from: node, id: id, accepted: accepted, storeFull: store.full}
	in.wait.SetUp(in)
	for r.More() {
		n.receiveOne(batch, r, in)
		in.received++
	}
	n.b.Counters().FromNodes.Add(in.received)
	n.HandledBatches().Add(node, forward.SerialOf(data))
	n.leaveRouting(entered, in)
	n.Forwarder.Arrivals().Add(node, id)
	n.throttle(batch, in.drain)
	if in.wait.Result().IsError() {
		in.causes = nodeBatchOf(batch).store.causes()
		n.Forwarder.Rejections().Add(node, id, in.causes) // before later messages are accepted
	}
	if r.Err() != nil {
		n.Log().Error("messages from another node are damaged", "node", node, "error", r.Err())
	}
	batch.Release()
	in.wait.Finish(packets.Success)
}

// throttle pauses briefly before it accepts more messages from another node, if a queue is
// far over its limits. Delaying acknowledgements is not enough then, because the publishers on
// the other node may have many messages in flight.
func (n *clusterNode) throttle(batch *engine.Batch, drain time.Duration) {
	if drain > 0 {
		batch.Flush()
		n.Sleep(min(drain, engine.MaxThrottle))
	}
}

// receiveOne routes one forwarded message to the sessions of this node.
func (n *clusterNode) receiveOne(batch *engine.Batch, rd *codec.Reader, in *inbound) {
	w := nodeBatchOf(batch)
	r := batch.Routed()
	index := in.id.Index
	f := &w.received
	record := rd.Rest()
	f.Read(rd, batch.Nano())
	if rd.Err() != nil {
		return
	}
	record = record[:len(record)-len(rd.Rest())]
	r.BeginForwarded(f, index, batch.Nano())
	n.b.TraceHop(monitor.TraceReceived, r, in.from)
	if f.SequenceFailed() {
		n.FailedSequences().Add(f.Sequence)
	}
	x := w.store.unreadable
	if x == nil && index > n.failovers.done.Load() {
		x = n.failovers.unreadable.Load()
	}
	if code := n.refuseUnreadable(x, f.Packet.TopicName, r.QoS(), f.Groups,
		r.GroupsOnly()); code.IsError() {
		n.FailedSequences().Add(f.Sequence)
		in.wait.Fail(code)
		in.refusedByAll++
		w.store.othersRefused = true
		return
	}
	if n.deliverInBackground(batch, record, in) || !n.RecordArrival(r) {
		return
	}
	n.b.RouteToSessions(batch)
	for _, name := range f.Groups {
		n.receiveForGroup(batch, name)
	}
	if r.IsRefusedByAll() && len(f.Groups) == 0 {
		in.refusedByAll++
	}
	n.b.AwaitStored(r)
	n.b.WeighLag(batch)
	in.delay = max(in.delay, r.Delay())
	if r.Overfull() {
		in.drain = max(in.drain, r.Delay())
	}
	if r.Wait() != nil {
		in.wait.Include(r.Wait())
	}
}

// inbound is a batch from another node, until this node has accepted its messages.
type inbound struct {
	wait     ack.Pending
	n        *clusterNode
	from     string
	id       forward.BatchID
	accepted func(error)
	// received counts the messages, and refusedByAll those that no subscriber has got for that
	// reason.
	received, refusedByAll uint64
	storeFull              bool
	causes                 []*kv.Writer // see storeView.causes
	// delay is how long the sender is to delay its acknowledgements, because queues are full.
	// drain is set if they are far over their limits; see throttle.
	delay, drain time.Duration
	background   []*backgroundDelivery
}

// Complete answers the sender.
func (in *inbound) Complete(code packets.ReasonCode) {
	n := in.n
	for _, d := range in.background {
		in.delay = max(in.delay, d.delay)
	}
	switch {
	case (code.IsError() && n.HasBegunLeaving()) || n.WasEvictedSince(in.id.Index):
		// If this node was evicted, the sessions that have got the messages no longer count.
	case code.IsError():
		n.Forwarder.Rejections().Add(in.from, in.id, in.causes)
		err := errs.Public(&errs.Error{ReasonCode: code})
		switch {
		case in.refusedByAll < in.received:
		case in.storeFull:
			err = fmt.Errorf("%w: %w", err, forward.ErrNoRoom)
		default:
			err = fmt.Errorf("%w: %w", err, forward.ErrRefusedByAll)
		}
		in.accepted(err)
	case in.delay > 0:
		in.accepted(errs.Public(&errs.HeldBack{For: in.delay}))
	default:
		in.accepted(nil)
	}
}

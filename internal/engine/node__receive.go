package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/packets"
)

// Receive implements StateMachine.
func (sm *stateMachine) Receive(node string, batch []byte, accepted func(error)) {
	n := (*clusterNode)(sm)
	id, r, err := openBatch(batch)
	if err != nil {
		n.log.Error("cannot read messages from another node; check that the versions of the nodes are compatible", "node", node, "error", err)
		accepted(err)
		return
	}
	step := id.index
	// The sender may know of sessions that this node has inherited and not yet created.
	if err := n.failovers.awaitReadableIndex(n.context, step); err != nil {
		if n.hasBegunLeaving() {
			return
		}
		accepted(err)
		return
	}
	if n.awaitLease(n.context, step) != nil {
		return // the sender gives the messages to the heirs; see wasEvictedSince
	}
	store, err := n.placement.viewStore(node, step)
	if err != nil || n.wasEvictedSince(step) {
		return
	}
	gate := n.routing.enter() // first, so that whoever has seen the loss of the node waits for this
	if !n.state.IsCurrent(node, step) {
		n.routing.leave(gate)
		accepted(Public(errSentBeforeEviction))
		return
	}
	sc := n.b.newBatch()
	nodeBatchOf(sc).store = store
	in := &inbound{n: n, from: node, id: id, accepted: accepted}
	in.wait.setUp(in)
	received := uint64(0)
	for r.More() {
		n.receiveOne(sc, r, in)
		received++
	}
	n.b.counters.fromNodes.Add(received)
	n.handledBatches.add(node, serialOf(batch))
	n.routing.leave(gate)
	n.forwarder.arrivals.add(node, id)
	n.throttle(sc, in.drain)
	if in.wait.result().IsError() {
		n.forwarder.rejections.add(node, id) // before later messages are accepted
	}
	if r.Err() != nil {
		n.log.Error("messages from another node are damaged", "node", node, "error", r.Err())
	}
	sc.release()
	in.wait.finish(packets.Success)
}

// throttle pauses for a moment before it accepts more messages from another node, if a queue is
// far over its limits. Delaying acknowledgements is not enough then, because the publishers on
// the other node may have many messages on their way.
func (n *clusterNode) throttle(sc *batch, drain time.Duration) {
	if drain > 0 {
		sc.flush()
		n.sleep(min(drain, maxThrottle))
	}
}

// receiveOne routes one forwarded message to the sessions of this node.
func (n *clusterNode) receiveOne(sc *batch, rd *codec.Reader, in *inbound) {
	w, r, step := nodeBatchOf(sc), &sc.routed, in.id.index
	f := &w.received
	f.read(rd, sc.nano)
	if rd.Err() != nil {
		return
	}
	r.beginForwarded(f, step, sc.nano)
	if f.sequenceFailed() {
		n.failedSequences.Add(f.sequence)
	}
	x := w.store.unreadable
	if x == nil && step > n.failovers.done.Load() {
		x = n.failovers.unreadable.Load()
	}
	if code := n.refuseUnreadable(x, f.packet.TopicName, r.qos(), f.groups, r.groupsOnly); code.IsError() {
		n.failedSequences.Add(f.sequence)
		in.wait.fail(code)
		return
	}
	if !n.recordArrival(r) {
		return
	}
	n.b.routeToSessions(sc)
	for _, name := range f.groups {
		n.receiveForGroup(sc, name)
	}
	n.b.awaitStored(r)
	if in.delay = max(in.delay, r.delay); r.overfull {
		in.drain = max(in.drain, r.delay)
	}
	if r.wait != nil {
		in.wait.include(r.wait)
	}
}

// inbound is a batch from another node, until this node has accepted its messages.
type inbound struct {
	wait     pending
	n        *clusterNode
	from     string
	id       batchID
	accepted func(error)
	// delay is how long the sender is to delay its acknowledgements, because queues are full.
	// drain is set if they are far over their limits; see throttle.
	delay, drain time.Duration
}

// complete answers the sender.
func (in *inbound) complete(code packets.ReasonCode) {
	n := in.n
	switch {
	case (code.IsError() && n.hasBegunLeaving()) || n.wasEvictedSince(in.id.index):
		// If this node was given up, the sessions that have got the messages no longer count.
	case code.IsError():
		n.forwarder.rejections.add(in.from, in.id)
		in.accepted(Public(&Error{ReasonCode: code}))
	case in.delay > 0:
		in.accepted(Public(&HeldBack{For: in.delay}))
	default:
		in.accepted(nil)
	}
}

package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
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
	step := id.step
	// The sender may know of sessions that this node has inherited and not yet created.
	if err := n.adoptions.awaitReadableStep(n.life, step); err != nil {
		if n.hasBegunLeaving() {
			return
		}
		accepted(err)
		return
	}
	if n.awaitLease(n.life, step) != nil {
		return // the sender gives the messages to the heirs; see wasGivenUpSince
	}
	store, err := n.homes.lookAtStore(node, step)
	if err != nil || n.wasGivenUpSince(step) {
		return
	}
	gate := n.gate.enter() // first, so that whoever has seen the loss of the node waits for this
	if !n.state.IsCurrent(node, step) {
		n.gate.leave(gate)
		accepted(Public(errGivenUp))
		return
	}
	sc := n.b.scratch()
	workOf(sc).store = store
	in := &inbound{n: n, from: node, id: id, accepted: accepted}
	in.wait.setUp(in)
	received := uint64(0)
	for r.More() {
		n.receiveOne(sc, r, in)
		received++
	}
	n.b.metrics.fromNodes.Add(received)
	n.handled.add(node, serialOf(batch))
	n.gate.leave(gate)
	n.arrivals.add(node, id)
	n.awaitDrain(sc, in.drain)
	if in.wait.result().IsError() {
		n.refusals.add(node, id) // before later messages are accepted
	}
	if r.Err() != nil {
		n.log.Error("messages from another node are damaged", "node", node, "error", r.Err())
	}
	sc.release()
	in.wait.finish(packets.Success)
}

// wasGivenUpSince reports whether the cluster has removed this node since step. Messages that
// another node sent before it knew of that get no answer. When the sender applies the removal, it
// sends every message without an answer to the heirs, in order. A refusal would break the order:
// the publisher would send the refused message again, behind those that went to the heirs.
func (n *member) wasGivenUpSince(step uint64) bool {
	return !n.up.Load() || step < n.since.Load() || !n.state.IsCurrent(n.self.Name, step)
}

// awaitDrain pauses for a moment before it accepts more messages from another node, if a queue is
// far over its limits. Delaying acknowledgements is not enough then, because the publishers on
// the other node may have many messages on their way.
func (n *clusterNode) awaitDrain(sc *scratch, drain time.Duration) {
	if drain > 0 {
		sc.flush()
		n.lull(min(drain, longestDrain))
	}
}

// errGivenUp refuses messages that a node sent before the cluster removed it.
var errGivenUp = &Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the node was given up by its cluster", Err: ErrNotServing,
}

// forwarded is one message from another node. Its strings and bytes refer to the batch.
type forwarded struct {
	flags      uint64
	durability Durability
	p          packets.Publish
	id         msgID
	series     series.ID
	publisher  string
	expires    int64
	groups     []string
	hadBy      []string // see routing
	inherited  uint64
	sent       uint64 // see routing
	firstBatch uint64 // see routing
	origin     *core.Origin
}

// read reads the next message of a batch into f.
func (f *forwarded) read(rd *codec.Reader, now int64) {
	*f = forwarded{}
	f.flags, f.durability = rd.Uint(), Durability(rd.Byte())
	f.p.QoS, f.p.Retain = packets.QoS(f.flags&3), f.flags&record.FlagRetain != 0
	if f.flags&forwardInherited != 0 {
		f.inherited, f.sent, f.firstBatch = rd.Uint(), rd.Uint(), rd.Uint()
	}
	f.id = msgID{Origin: rd.Uint(), Number: rd.Uint()}
	if f.flags&forwardSeries != 0 {
		f.series = series.ID{Origin: f.id.Origin, Number: rd.Uint()}
	}
	f.p.TopicName = rd.StringRef()
	f.publisher = rd.StringRef()
	var interval packets.Optional[uint32]
	if f.flags&forwardExpires != 0 {
		f.expires = int64(rd.Uint())
		interval = packets.Some(uint32((max(0, f.expires-now) + 999_999_999) / 1_000_000_000))
	}
	if f.flags&forwardOrigin != 0 {
		f.origin = record.ReadOrigin(rd)
	}
	if f.flags&forwardProperties != 0 {
		f.p.Properties = *record.ReadProperties(rd)
	}
	f.p.Properties.MessageExpiryInterval = interval
	if f.flags&forwardGroups != 0 {
		f.groups = readNames(rd)
	}
	if f.flags&forwardHadBy != 0 {
		f.hadBy = readNames(rd)
	}
	f.p.Payload = rd.Bytes()
}

// receiveOne routes one forwarded message to the sessions of this node.
func (n *clusterNode) receiveOne(sc *scratch, rd *codec.Reader, in *inbound) {
	w, r, step := workOf(sc), &sc.r, in.id.step
	f := &w.came
	f.read(rd, sc.nano)
	if rd.Err() != nil {
		return
	}
	r.beginForwarded(f, step, sc.nano)
	if f.isBroken() {
		n.broken.Add(f.series)
	}
	x := w.store.unread
	if x == nil && step > n.adoptions.done.Load() {
		x = n.adoptions.unread.Load()
	}
	if code := n.refuseUnread(x, f.p.TopicName, r.qos(), f.groups, r.groupsOnly); code.IsError() {
		n.broken.Add(f.series)
		in.wait.fail(code)
		return
	}
	if !n.noteArrival(r) {
		return
	}
	n.b.routeToSessions(sc)
	for _, name := range f.groups {
		n.receiveForGroup(sc, name)
	}
	n.b.awaitStored(r)
	if in.delay = max(in.delay, r.delay); r.far {
		in.drain = max(in.drain, r.delay)
	}
	if r.wait != nil {
		in.wait.include(r.wait)
	}
}

// inbound is a batch from another node, until this node has accepted its messages.
type inbound struct {
	wait     acceptance
	n        *clusterNode
	from     string
	id       batchID
	accepted func(error)
	// delay is how long the sender is to delay its acknowledgements, because queues are full.
	// drain is set if they are far over their limits; see awaitDrain.
	delay, drain time.Duration
}

// complete answers the sender.
func (in *inbound) complete(code packets.ReasonCode) {
	n := in.n
	switch {
	case (code.IsError() && n.hasBegunLeaving()) || n.wasGivenUpSince(in.id.step):
		// If this node was given up, the sessions that have got the messages no longer count.
	case code.IsError():
		n.refusals.add(in.from, in.id)
		in.accepted(Public(&Error{ReasonCode: code}))
	case in.delay > 0:
		in.accepted(Public(&HeldBack{For: in.delay}))
	default:
		in.accepted(nil)
	}
}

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
		n.b.log.Error("cannot read messages from another node; check that the versions of the nodes are compatible", "node", node, "error", err)
		accepted(err)
		return
	}
	whole, step := newAcceptance(), id.step
	whole.then = func(code packets.ReasonCode) {
		// If this node was given up, the sessions that have got the messages no longer count.
		if (code.IsError() && n.leaving.Load()) || n.wasGivenUpSince(step) {
			return
		}
		if code.IsError() {
			n.refusals.add(node, id)
			accepted(Public(&Error{ReasonCode: code}))
			return
		}
		if whole.delay > 0 {
			accepted(Public(&HeldBack{For: whole.delay}))
			return
		}
		accepted(nil)
	}
	// The sender may know of sessions that this node has inherited and not yet created.
	if err := n.adoptions.awaitReadableStep(n.life, step); err != nil {
		if n.leaving.Load() {
			return
		}
		accepted(err)
		return
	}
	if n.awaitLease(n.life, step) != nil {
		return // the sender gives the messages to the heirs; see wasGivenUpSince
	}
	store, err := n.b.journal.homes.lookAtStore(node, step)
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
	sc.store = store
	received := uint64(0)
	for r.More() {
		n.receiveOne(sc, r, whole, step)
		received++
	}
	n.b.metrics.fromNodes.Add(received)
	n.handled.add(node, serialOf(batch))
	n.gate.leave(gate)
	n.arrivals.add(node, id)
	sc.came = forwarded{} // it refers to the batch
	n.awaitDrain(sc)
	if whole.result().IsError() {
		n.refusals.add(node, id) // before later messages are accepted
	}
	if r.Err() != nil {
		n.b.log.Error("messages from another node are damaged", "node", node, "error", r.Err())
	}
	sc.release()
	whole.finish(packets.Success)
}

// wasGivenUpSince reports whether the cluster has removed this node since step. Messages that
// another node sent before it knew of that get no answer. When the sender applies the removal, it
// sends every message without an answer to the heirs, in order. A refusal would break the order:
// the publisher would send the refused message again, behind those that went to the heirs.
func (n *clusterNode) wasGivenUpSince(step uint64) bool {
	return !n.up.Load() || step < n.since.Load() || !n.state.IsCurrent(n.self.Name, step)
}

// awaitDrain pauses for a moment before it accepts more messages from another node, if a queue is
// far over its limits. Delaying acknowledgements is not enough then, because the publishers on
// the other node may have many messages on their way.
func (n *clusterNode) awaitDrain(sc *scratch) {
	limit := min(sc.drain, longestDrain)
	if sc.drain = 0; limit == 0 {
		return
	}
	sc.flush()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-n.life.Done():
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

// receiveOne routes one forwarded message to the sessions of this node. step is the log index of
// its batch.
func (n *clusterNode) receiveOne(sc *scratch, rd *codec.Reader, whole *acceptance, step uint64) {
	f := &sc.came
	f.read(rd, sc.nano)
	if rd.Err() != nil {
		return
	}
	p, groups := &f.p, f.groups
	r := &sc.r
	r.reset()
	r.p, r.publisher, r.borrowed, r.nano, r.id, r.expires = p, f.publisher, true, sc.nano, f.id,
		f.expires
	r.durability, r.step, r.series = f.durability, step, f.series
	if f.flags&forwardBroken != 0 {
		n.broken.Add(f.series)
	}
	r.inherited, r.sent, r.firstBatch, r.hadBy = f.inherited, f.sent, f.firstBatch, f.hadBy
	r.groupsOnly, r.origin = f.flags&forwardGroupsOnly != 0, f.origin
	r.mayDrop = f.flags&forwardMayDrop != 0
	r.doubtful = f.flags&forwardDoubtful != 0
	x := sc.store.unread
	if x == nil && step > n.adoptions.done.Load() {
		x = n.adoptions.unread.Load()
	}
	if code := n.refuseUnread(x, p.TopicName, r.qos(), groups, r.groupsOnly); code.IsError() {
		n.broken.Add(f.series)
		whole.fail(code)
		r.p = nil
		return
	}
	if !n.noteArrival(r) {
		r.p = nil
		return
	}
	sc.match()
	n.b.routeLocal(sc, false)
	for _, name := range groups {
		n.receiveForGroup(sc, name)
	}
	n.b.awaitStored(r)
	if whole.delay = max(whole.delay, r.delay); r.far {
		sc.drain = max(sc.drain, r.delay)
	}
	if r.wait != nil {
		whole.include(r.wait)
	}
	r.p = nil
}

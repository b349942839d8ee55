package forward

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/metrics"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Rerouting has the messages that were on their way to nodes when these were lost. It sends them to
// the heirs, for the sessions that they inherit (guarantee 5), and before newer messages
// (guarantee 8):
//
//  1. A node is lost. From now on the queues to all nodes that may be heirs are held.
//  2. Everything that was on its way to the lost node comes back, or has been accepted.
//  3. The messages are sent, the oldest first, to the nodes that have the sessions now.
//  4. The queues continue.
//
// If another node is lost before the end, for example an heir, this begins again with step 1. What
// that node had been sent comes back too, and is sorted together with the rest.
type Rerouting struct {
	n *Forwarder
	// changing is held while a node joins or is lost, and while messages are sent to heirs. So all
	// these messages go to the heirs of the same moment.
	changing sync.Mutex

	mu       sync.Mutex
	failures uint64 // that have begun so far
	open     int    // losses after which batches may still come back
	returned []ReturnedBatch
	busy     bool
	idle     syncx.Broadcast // nothing is left to do
}

// ReturnedBatch is a batch that a lost node has not accepted.
type ReturnedBatch struct {
	From  *Queue
	Batch *OutgoingBatch
}

// reroutePause is how long messages for a node that has restarted wait until the link to it is
// open.
const reroutePause = 20 * time.Millisecond

// Begin holds the queues to a node that is being lost, and to its possible heirs. It returns the
// number of batches that the lost node had been sent. The caller holds r.steps.
func (r *Rerouting) Begin(lost string, heirs []string) (sent uint64) {
	r.mu.Lock()
	r.failures++
	r.open++
	r.mu.Unlock()
	for _, name := range heirs {
		if name != lost && name != r.n.Name() {
			r.n.Peer(name).hold()
		}
	}
	return r.n.Peer(lost).hold()
}

// Collect waits until everything that the lost node has not accepted has come back. sent is the
// result of begin. restarts is set if the node is its own heir.
func (r *Rerouting) Collect(lost string, sent uint64, restarts bool) {
	_ = r.n.Routing().Wait(r.n.Context()) // a message may just be routed to the lost node
	p := r.n.Peer(lost)
	p.returnUnsent()
	_ = p.await(r.n.Context(), func() bool { return p.sent.Through() >= sent })
	if restarts && r.n.IsUp() {
		r.pause()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open--
	if r.open == 0 && !r.busy {
		r.busy = true
		r.n.Spawn(r.run)
	}
}

func (r *Rerouting) pause() { r.n.Sleep(reroutePause) }

// ChangeMembers calls apply, which applies the joining or the loss of a node. Meanwhile no
// messages are sent to heirs.
func (r *Rerouting) ChangeMembers(apply func()) {
	r.changing.Lock()
	defer r.changing.Unlock()
	apply()
}

// add adds a batch that a lost node has not accepted.
func (r *Rerouting) add(from *Queue, o *OutgoingBatch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.returned = append(r.returned, ReturnedBatch{from, o})
	if r.open == 0 && !r.busy {
		// The batch was sent before the link to the node was open.
		r.busy = true
		r.n.Spawn(func() {
			r.pause()
			r.run()
		})
	}
}

// run sends what has come back to the heirs, and then lets the queues continue. It returns early if
// another node is being lost.
func (r *Rerouting) run() {
	for {
		r.mu.Lock()
		list := r.returned
		r.returned = nil
		r.mu.Unlock()
		for i := range list {
			r.n.redeliverGroups(list[i].Batch) // messages for shared groups go to other members
		}
		r.changing.Lock()
		if r.interrupt(list) {
			r.changing.Unlock()
			return
		}
		if len(list) == 0 {
			r.release()
			finished := r.finish() // before the next loss, which must start its own run
			r.changing.Unlock()
			if finished {
				return
			}
			continue
		}
		d := distribution{n: r.n, next: make(map[string]*OutgoingBatch)}
		d.distribute(list)
		r.changing.Unlock()
		d.finish()
		for i := range list {
			list[i].From.finish(list[i].Batch)
		}
	}
}

// interrupt ends run if a node is being lost. Then list waits for what comes back from that node.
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

// release lets the queues continue. The caller holds r.steps.
func (r *Rerouting) release() {
	for _, p := range r.n.allPeers() {
		p.release()
	}
}

// finish ends run, unless something has come back since. The caller holds r.steps.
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

// Await returns when the heirs have been sent everything that lost nodes had not accepted. losses
// is the number of losses so far.
func (r *Rerouting) Await(ctx context.Context) (losses uint64, err error) {
	err = r.idle.Until(ctx, &r.mu, func() bool {
		losses = r.failures
		return r.open == 0 && !r.busy
	})
	return losses, err
}

// isIdleSince reports whether no node was lost since await returned losses.
func (r *Rerouting) isIdleSince(losses uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failures == losses && !r.busy
}

// hold makes messages for the node wait, and returns the number of batches that were sent before.
func (p *Queue) hold() (sent uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = true
	return p.sent.Last()
}

// release ends hold.
func (p *Queue) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = false
	p.submitUnlessHeld()
}

// returnUnsent gives what has gathered for the node to rerouting, if the node was lost since. What was
// routed to a later run of the node stays.
func (p *Queue) returnUnsent() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.endBatch()
	p.full = slices.DeleteFunc(p.full, func(o *OutgoingBatch) bool {
		if !p.n.State().HasFailedSince(p.node, o.routedIndex) {
			return false
		}
		p.n.rerouting.add(p, o)
		return true
	})
}

// distribution sends messages that have come back from lost nodes to the heirs.
type distribution struct {
	n        *Forwarder
	messages []returnedRecord
	next     map[string]*OutgoingBatch // by node
	own      []ReturnedMessage         // for sessions that this node inherits
	ended    []completion
}

// returnedRecord is a message that has come back.
type returnedRecord struct {
	number     uint64 // of its ID, or 0 if another node has routed it first
	record     []byte
	wait       *ack.Pending
	o          *OutgoingBatch
	successors []string
	failedAt   uint64 // when its node was lost
}

// completion is a message that needs no heir, or has none.
type completion struct {
	wait *ack.Pending
	code packets.ReasonCode
}

// maxReroutedBytes is the size in bytes above which a batch for an heir is complete.
const maxReroutedBytes = 256 << 10

// distribute sends the messages in the order in which this node had routed them. The caller holds
// n.rerouting.steps.
func (d *distribution) distribute(list []ReturnedBatch) {
	for i := range list {
		d.read(list[i].From, list[i].Batch)
	}
	slices.SortStableFunc(d.messages, func(a, b returnedRecord) int {
		return cmp.Compare(a.number, b.number)
	})
	sc := d.n.b.NewBatch()
	defer sc.Release()
	for i := range d.messages {
		d.toSuccessors(sc, &d.messages[i])
	}
	for _, to := range slices.Sorted(maps.Keys(d.next)) {
		d.n.Peer(to).forward(d.next[to])
	}
}

// read finds the messages of a batch, and their heirs.
func (d *distribution) read(from *Queue, o *OutgoingBatch) {
	heirs, lost := d.n.State().SuccessorsOf(from.node, o.routedIndex)
	_, rd, err := OpenBatch(o.buf)
	switch {
	case d.n.Context().Err() != nil || err != nil: // this node has encoded it, so it is valid
		d.end(o.waits, packets.ServerShuttingDown)
		return
	case d.n.isFromEarlierTerm(o) || len(heirs) == 0:
		d.end(o.waits, packets.ServerUnavailable)
		return
	}
	for i := 0; rd.More(); {
		var f engine.Forwarded
		rest := rd.Rest()
		f.Read(rd, 0)
		if rd.Err() != nil {
			break
		}
		if !isAwaited(f.Packet.QoS, f.Origin) {
			continue
		}
		m := returnedRecord{
			record: rest[:len(rest)-len(rd.Rest())], wait: o.waits[i], o: o, successors: heirs,
			failedAt: lost,
		}
		i++
		if f.ID.Origin == d.n.b.Origin() {
			m.number = f.ID.Number
		}
		if f.Packet.QoS == 0 || f.IsGroupsOnly() {
			// Only another member of the group may get it; see repick.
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

// toSuccessors adds a message to the next batch for each heir.
func (d *distribution) toSuccessors(sc *engine.Batch, m *returnedRecord) {
	n := d.n
	var f engine.Forwarded
	f.Read(codec.NewReader(m.record), sc.Nano())
	broken := n.FailedSequences().Has(f.Sequence)
	if broken {
		// The lost node may have refused the message for a session that has moved away since.
		m.wait.Fail(packets.ServerUnavailable)
	}
	sessions := engine.FailoverTarget{
		FailoverIndex: m.failedAt, SentAt: m.o.routedIndex, SeenBy: n.unacked.sessionsWith(f.ID),
		FirstBatch: cmp.Or(f.FirstBatch, SerialOf(m.o.buf).Number),
	}
	if f.FailoverIndex != 0 {
		sessions.FailoverIndex, sessions.SentAt = f.FailoverIndex, f.SentAt
	}
	r := sc.Routed()
	r.BeginReturned(&f, sessions, broken, sc.Nano())
	for range len(m.successors) - 1 {
		m.wait.Add()
	}
	for _, to := range m.successors {
		if to == n.Name() {
			d.own = append(d.own, ReturnedMessage{
				Msg: r.Message(), Sequence: f.Sequence, To: sessions, Wait: m.wait,
			})
			continue
		}
		o := d.next[to]
		if o != nil && len(o.buf) > maxReroutedBytes {
			n.Peer(to).forward(o)
			o = nil
		}
		if o == nil {
			o = &OutgoingBatch{buf: NewBatchBuffer(), routedIndex: n.BegunIndex()}
			d.next[to] = o
		}
		o.buf = engine.AppendForward(o.buf, r, nil)
		o.waits = append(o.waits, m.wait)
		o.remember(n, r)
	}
}

// finish does what must not be done while the caller holds n.rerouting.steps.
func (d *distribution) finish() {
	for i := range d.own {
		d.n.failover.HoldReturned(d.own[i])
	}
	for _, e := range d.ended {
		e.wait.Finish(e.code)
	}
}

// redeliverGroups gives messages for shared groups to other members, after the node that had been chosen
// was lost. Publishers get their acknowledgement when those have the messages.
func (n *Forwarder) redeliverGroups(o *OutgoingBatch) {
	picks := o.picks
	o.picks = nil
	if len(picks) == 0 || n.isFromEarlierTerm(o) {
		return
	}
	defer n.Routing().Leave(n.Routing().Enter())
	sc := n.b.NewBatch()
	defer sc.Release()
	has := n.State().Delivered.Has
	if o.redelivery { // a member on this node had the message before
		has = n.State().Delivered.HasAgreed
	}
	for i := range picks {
		for _, g := range picks[i].Groups {
			e := core.Entry{Msg: picks[i].Msg, QoS: picks[i].Msg.QoS, Share: g, PossiblyDelivered: true}
			if has(e.Msg.Publisher, picks[i].Origin, dedup.GroupOf(g)) {
				continue // a member with a persistent session has it from the lost node
			}
			if n.unacked.GroupHas(picks[i].unacked, g) {
				continue
			}
			wait := picks[i].Wait
			wait.Add()
			n.b.RedeliverOne(sc, &e, picks[i].Origin, func(given bool, code packets.ReasonCode) {
				if !given && !code.IsError() {
					n.b.Drop(metrics.DroppedEvent{
						TopicName: e.Msg.TopicName, QoS: e.QoS,
						Reason: metrics.DropSessionEnded,
					})
				}
				wait.Finish(code)
			})
		}
	}
}

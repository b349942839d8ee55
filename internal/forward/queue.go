package forward

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/lock"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/metrics"
	"github.com/shoalmq/shoal/internal/progress"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Queue has the messages for one other node: it gathers them in batches, and sends these in
// order.
type Queue struct {
	n    *Forwarder
	node string

	mu    *lock.Mutex
	batch *OutgoingBatch
	spare spareBatch       // memory for the next batch
	full  []*OutgoingBatch // complete batches that wait because the queue is held, in order
	held  bool             // until older messages have been sent; see rerouting
	// outstanding is the size of batch and of the batches that the node has not accepted yet, in
	// bytes.
	outstanding int
	changed     syncx.Broadcast // outstanding has fallen
	// sent has the batches that were passed to the Replicator. A batch finishes when the node has
	// accepted or refused it, or when it has come back because the node was lost.
	sent progress.Progress
}

// Bounds for the outstanding bytes to one node. Above DropQoS0Above, messages of QoS 0 are
// dropped. Above PauseAbove, connections that publish are no longer read.
const (
	DropQoS0Above = 16 << 20
	PauseAbove    = 32 << 20
)

// Flush passes the gathered batch to the Replicator.
func (p *Queue) Flush() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.submitUnlessHeld()
}

// submitUnlessHeld passes everything to the Replicator, unless the queue is held. The caller holds p.mu.
func (p *Queue) submitUnlessHeld() {
	if !p.held && (p.batch != nil || len(p.full) > 0) {
		p.submitAll()
	}
}

// spareBatch is the memory in which batches grow, one after another.
type spareBatch struct {
	buf   []byte
	waits []*ack.Pending
}

// maxSpareBytes is the size in bytes above which a batch keeps the memory in which it has grown.
const maxSpareBytes = 64 << 10

// submitAll passes the gathered batch to the Replicator, behind those that have waited. The caller
// holds p.mu.
func (p *Queue) submitAll() {
	p.endBatch()
	for i, o := range p.full {
		p.full[i] = nil
		p.submit(o)
	}
	p.full = p.full[:0]
}

// endBatch completes the gathered batch. The batch moves to memory of its own size, which it needs
// until it is accepted. The caller holds p.mu.
func (p *Queue) endBatch() {
	o := p.batch
	if o == nil {
		return
	}
	p.batch = nil
	if len(o.buf) <= maxSpareBytes {
		p.spare = spareBatch{o.buf[:0], o.waits[:0]}
		o.buf = bytes.Clone(o.buf)
		o.waits = slices.Clone(o.waits)
		clear(p.spare.waits[:len(o.waits)])
	}
	p.full = append(p.full, o)
}

// submit passes a batch to the Replicator. The caller holds p.mu.
func (p *Queue) submit(o *OutgoingBatch) {
	code := packets.ServerUnavailable
	if !p.n.isFromEarlierTerm(o) {
		number := p.sent.Last() + 1
		StampBatch(o.buf, BatchID{o.routedIndex, number})
		SetSerial(o.buf, p.n.b.NewID())
		if p.n.Replicator().Forward(p.node, o.buf, func(err error) { p.accepted(o, number, err) }) {
			p.sent.Begin()
			return
		}
		code = packets.ServerShuttingDown
	}
	// on another goroutine, since the caller may hold locks that refuse needs
	p.n.Spawn(func() { p.refuse(o, code) })
}

// forward sends a batch with messages that come back from a lost node, perhaps this one. It does
// so even if the queue is held.
func (p *Queue) forward(o *OutgoingBatch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count(len(o.buf))
	p.submit(o)
}

// accepted handles the result of a batch.
func (p *Queue) accepted(o *OutgoingBatch, number uint64, err error) {
	held, isHeld := errs.As[*errs.HeldBack](err)
	switch {
	case err == nil:
		p.finish(o)
		engine.FinishAllAcks(o.waits, packets.Success)
	case isHeld:
		p.finish(o)
		for _, a := range o.waits {
			p.n.b.HoldBack(a, held.For)
		}
	case errors.Is(err, errs.ErrNodeLost):
		p.n.rerouting.add(p, o)
	case errors.Is(err, errs.ErrClosed):
		p.refuse(o, packets.ServerShuttingDown)
	default: // the cluster has removed the other node, or this one
		p.refuse(o, packets.ServerUnavailable)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent.Finish(number)
	p.notify()
}

// refuse settles a batch whose messages nobody gets.
func (p *Queue) refuse(o *OutgoingBatch, code packets.ReasonCode) {
	p.n.failSequences(o.buf)
	p.finish(o)
	engine.FinishAllAcks(o.waits, code)
}

// finish removes a batch from the outstanding ones.
func (p *Queue) finish(o *OutgoingBatch) {
	p.n.unacked.Release(o.qos2)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count(-len(o.buf))
	p.notify()
}

// notify makes those who wait in await check their condition again. The caller holds p.mu.
func (p *Queue) notify() { p.changed.WakeAll() }

// count changes the number of outstanding bytes. The caller holds p.mu.
func (p *Queue) count(delta int) {
	before := p.outstanding >= PauseAbove
	p.outstanding += delta
	switch after := p.outstanding >= PauseAbove; {
	case after && !before:
		p.n.congested.Add(1)
	case before && !after:
		p.n.congested.Add(-1)
	}
}

func (p *Queue) await(ctx context.Context, enough func() bool) error {
	return p.changed.Until(ctx, p.mu, enough)
}

// drain sends everything that has gathered, and returns when the node has accepted it. If nodes
// are lost meanwhile, it returns when their heirs have been sent what they had not accepted.
func (p *Queue) drain(ctx context.Context) {
	for p.advance(ctx) {
	}
}

// advance sends everything that has gathered, and waits until the node has accepted the oldest
// open batch. It returns false if there is none, or if the node has not accepted it in time.
func (p *Queue) advance(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, membership.LeaveTimeout)
	defer cancel()
	p.mu.Lock()
	through := p.sent.Through()
	p.mu.Unlock()
	last, err := p.sendAll(ctx)
	return last != 0 && err == nil &&
		p.await(ctx, func() bool { return p.sent.Through() > through }) == nil
}

// sendAll sends everything that has gathered, behind what lost nodes had not accepted. It returns
// the number of the last batch, or 0 if all batches are answered.
func (p *Queue) sendAll(ctx context.Context) (last uint64, err error) {
	for {
		losses, err := p.n.rerouting.Await(ctx)
		if err != nil {
			return 0, err
		}
		p.Flush()
		p.mu.Lock()
		if last = p.sent.Last(); last == p.sent.Through() {
			last = 0
		}
		p.mu.Unlock()
		if p.n.rerouting.isIdleSince(losses) {
			return last, nil
		}
	}
}

// isIdle reports whether no batch is gathering or waiting for acceptance. The caller holds p.mu.
func (p *Queue) isIdle() bool {
	return p.batch == nil && p.outstanding == 0 && len(p.sent.Open()) == 0 && !p.held
}

// Send appends the message to the next batch for the node.
func (p *Queue) Send(sc *engine.Batch, groups []string) {
	r := sc.Routed()
	qos := r.QoS()
	p.mu.Lock()
	// Messages that may wait long for the receiver's store are sent in batches of their own, so
	// that other messages do not wait with them.
	if o := p.batch; o != nil && !o.accepts(r) {
		p.endBatch()
		p.submitUnlessHeld()
	}
	if qos == 0 && p.outstanding > DropQoS0Above {
		p.mu.Unlock()
		p.n.b.Drop(metrics.DroppedEvent{TopicName: strings.Clone(r.Packet().TopicName), Reason: metrics.DropPeerQueueFull})
		return
	}
	first := p.batch == nil
	if first {
		p.batch = &OutgoingBatch{
			buf: appendBatchHeader(p.spare.buf), waits: p.spare.waits, redelivery: r.GroupsOnly(),
			mayDrop: r.MayDrop(), routedIndex: r.RoutedIndex(),
		}
		p.spare = spareBatch{}
	}
	o := p.batch
	before := len(o.buf)
	if first {
		before = 0
	}
	o.buf = engine.AppendForward(o.buf, r, groups)
	p.count(len(o.buf) - before)
	if isAwaited(qos, r.Origin()) {
		sc.Join(o)
		a := r.Pending()
		a.Add()
		o.waits = append(o.waits, a)
		m := o.remember(p.n, r)
		if len(groups) > 0 && qos > 0 {
			o.picks = append(o.picks, GroupPick{
				Groups: slices.Clone(groups), Msg: r.Message(), Wait: a,
				Origin: r.Origin(), unacked: m,
			})
		}
	}
	p.mu.Unlock()
	p.n.b.Counters().Forwarded.Add(1)
	sc.FlushLater(p, first)
}

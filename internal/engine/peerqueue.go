package engine

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/lock"
	"github.com/shoalmq/shoal/internal/progress"
	"github.com/shoalmq/shoal/packets"
)

// peerQueue has the messages for one other node: it gathers them in batches, and sends these in
// order.
type peerQueue struct {
	n    *forwarder
	node string

	mu    *lock.Mutex
	batch *outgoing
	spare spareBatch  // memory for the next batch
	full  []*outgoing // complete batches that wait because the queue is held, in order
	held  bool        // until older messages have been sent; see rerouting
	// outstanding is the size of batch and of the batches that the node has not accepted yet, in
	// bytes.
	outstanding int
	settled     broadcast // outstanding has fallen
	// sent has the batches that were passed to the Replicator. A batch finishes when the node has
	// accepted or refused it, or when it has come back because the node was lost.
	sent progress.Progress
}

// Bounds for the outstanding bytes to one node. Above peerDropQoS0, messages of QoS 0 are
// dropped. Above peerPause, connections that publish are no longer read.
const (
	peerDropQoS0 = 16 << 20
	peerPause    = 32 << 20
)

// peer returns the queue to a node.
func (n *forwarder) peer(node string) *peerQueue {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[node]
	if p == nil {
		p = &peerQueue{n: n, node: node, mu: lock.New()}
		n.peers[node] = p
	}
	return p
}

// flush passes the gathered batch to the Replicator.
func (p *peerQueue) flush() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handUnheld()
}

// handUnheld passes everything to the Replicator, unless the queue is held. The caller holds p.mu.
func (p *peerQueue) handUnheld() {
	if !p.held && (p.batch != nil || len(p.full) > 0) {
		p.handBatch()
	}
}

// spareBatch is the memory in which batches grow, one after another.
type spareBatch struct {
	buf   []byte
	waits []*acceptance
}

// largestSpare is the size in bytes above which a batch keeps the memory in which it has grown.
const largestSpare = 64 << 10

// handBatch passes the gathered batch to the Replicator, behind those that have waited. The caller
// holds p.mu.
func (p *peerQueue) handBatch() {
	p.endBatch()
	for i, o := range p.full {
		p.full[i] = nil
		p.hand(o)
	}
	p.full = p.full[:0]
}

// endBatch completes the gathered batch. The batch moves to memory of its own size, which it needs
// until it is accepted. The caller holds p.mu.
func (p *peerQueue) endBatch() {
	o := p.batch
	if o == nil {
		return
	}
	p.batch = nil
	if len(o.buf) <= largestSpare {
		p.spare = spareBatch{o.buf[:0], o.waits[:0]}
		o.buf = bytes.Clone(o.buf)
		o.waits = slices.Clone(o.waits)
		clear(p.spare.waits[:len(o.waits)])
	}
	p.full = append(p.full, o)
}

// isOver reports whether the cluster has removed this node since it routed the messages in a
// batch. Then the batch is not sent: the publishers got no acknowledgement and send the messages
// again through other nodes, and a late copy from this node could be delivered a second time.
func (n *forwarder) isOver(o *outgoing) bool { return o.chosen < n.joinIndex() }

// hand passes a batch to the Replicator. The caller holds p.mu.
func (p *peerQueue) hand(o *outgoing) {
	code := packets.ServerUnavailable
	if !p.n.isOver(o) {
		number := p.sent.Last() + 1
		stampBatch(o.buf, batchID{o.chosen, number})
		setSerial(o.buf, p.n.b.newID())
		if p.n.c.Forward(p.node, o.buf, func(err error) { p.accepted(o, number, err) }) {
			p.sent.Begin()
			return
		}
		code = packets.ServerShuttingDown
	}
	// on another goroutine, since the caller may hold locks that refuse needs
	p.n.spawn(func() { p.refuse(o, code) })
}

// forward sends a batch with messages that come back from a lost node, perhaps this one. It does
// so even if the queue is held.
func (p *peerQueue) forward(o *outgoing) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count(len(o.buf))
	p.hand(o)
}

// accepted handles the result of a batch.
func (p *peerQueue) accepted(o *outgoing, number uint64, err error) {
	held, isHeld := As[*HeldBack](err)
	switch {
	case err == nil:
		p.settle(o)
		finishBatch(o.waits, packets.Success)
	case isHeld:
		p.settle(o)
		for _, a := range o.waits {
			p.n.b.holdBack(a, held.For)
		}
	case errors.Is(err, ErrNodeLost):
		p.n.rerouting.add(p, o)
	case errors.Is(err, ErrClosed):
		p.refuse(o, packets.ServerShuttingDown)
	default: // the cluster has removed the other node, or this one
		p.refuse(o, packets.ServerUnavailable)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent.Finish(number)
	p.wakeWaiting()
}

// refuse settles a batch whose messages nobody gets.
func (p *peerQueue) refuse(o *outgoing, code packets.ReasonCode) {
	p.n.breakSeries(o.buf)
	p.settle(o)
	finishBatch(o.waits, code)
}

// settle removes a batch from the outstanding ones.
func (p *peerQueue) settle(o *outgoing) {
	p.n.unaccepted.settle(o.exact)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count(-len(o.buf))
	p.wakeWaiting()
}

// wakeWaiting makes those who wait in await check their condition again. The caller holds p.mu.
func (p *peerQueue) wakeWaiting() { p.settled.wakeAll() }

// pause waits while another node has too many outstanding bytes.
func (n *forwarder) pause(ctx context.Context) error {
	if n.congested.Load() == 0 {
		return nil
	}
	for _, p := range n.allPeers() {
		if err := p.await(ctx, func() bool { return p.outstanding < peerPause }); err != nil {
			return err
		}
	}
	return nil
}

func (n *forwarder) allPeers() []*peerQueue {
	n.mu.Lock()
	defer n.mu.Unlock()
	peers := make([]*peerQueue, 0, len(n.peers))
	for _, p := range n.peers {
		peers = append(peers, p)
	}
	return peers
}

// count changes the number of outstanding bytes. The caller holds p.mu.
func (p *peerQueue) count(delta int) {
	before := p.outstanding >= peerPause
	p.outstanding += delta
	switch after := p.outstanding >= peerPause; {
	case after && !before:
		p.n.congested.Add(1)
	case before && !after:
		p.n.congested.Add(-1)
	}
}

func (p *peerQueue) await(ctx context.Context, enough func() bool) error {
	return p.settled.until(ctx, p.mu, enough)
}

// flushPeers sends all gathered batches and waits until they are accepted. It does not wait for a
// node that accepts nothing for leaveTimeout, perhaps because it cannot be reached from here.
func (n *forwarder) flushPeers(ctx context.Context) {
	var peers sync.WaitGroup
	for _, p := range n.allPeers() {
		peers.Go(func() { p.drain(ctx) })
	}
	peers.Wait()
}

// drain sends everything that has gathered, and returns when the node has accepted it. If nodes
// are lost meanwhile, it returns when their heirs have been sent what they had not accepted.
func (p *peerQueue) drain(ctx context.Context) {
	for p.advance(ctx) {
	}
}

// advance sends everything that has gathered, and waits until the node has accepted the oldest
// open batch. It returns false if there is none, or if the node has not accepted it in time.
func (p *peerQueue) advance(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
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
func (p *peerQueue) sendAll(ctx context.Context) (last uint64, err error) {
	for {
		losses, err := p.n.rerouting.await(ctx)
		if err != nil {
			return 0, err
		}
		p.flush()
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
func (p *peerQueue) isIdle() bool {
	return p.batch == nil && p.outstanding == 0 && len(p.sent.Open()) == 0 && !p.held
}

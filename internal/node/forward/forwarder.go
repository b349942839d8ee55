package forward

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Forwarder sends messages to the other nodes, in batches and in order, and sends them again to
// the successors of a node that fails.
type Forwarder struct {
	*engine.Cluster
	b        *engine.Broker
	failover FailoverQueue

	rerouting  Rerouting
	unacked    Unacked    // QoS 2 messages that other nodes have not accepted yet
	rejections Rejections // of which other nodes may not have heard yet
	arrivals   Arrivals
	flushes    syncx.Shared
	congested  atomic.Int32 // number of nodes that accept messages too slowly

	mu    sync.Mutex
	peers map[string]*Queue
}

// Rerouting returns the part that sends messages for a failed node to its successors.
func (f *Forwarder) Rerouting() *Rerouting { return &f.rerouting }

// Unacked returns the QoS 2 messages that other nodes have not accepted yet.
func (f *Forwarder) Unacked() *Unacked { return &f.unacked }

// Rejections returns the batches that this node has rejected.
func (f *Forwarder) Rejections() *Rejections { return &f.rejections }

// Arrivals returns the batches that have arrived from each node.
func (f *Forwarder) Arrivals() *Arrivals { return &f.arrivals }

// FailoverQueue is what a Forwarder needs from the failovers of its node.
type FailoverQueue interface {
	// HoldReturned delivers a message to sessions that this node restores, as soon as they exist.
	HoldReturned(m ReturnedMessage)
	// AwaitIndex returns when this node has applied a change of the members.
	AwaitIndex(ctx context.Context, index uint64) error
}

// ReturnedMessage is a message that a failed node has not accepted. Wait is finished when the
// sessions have it.
type ReturnedMessage struct {
	Msg      *core.Message
	Sequence core.SequenceID
	To       reroute.Target
	Wait     *ack.Pending
}

// NewForwarder returns the forwarder of a node.
func NewForwarder(b *engine.Broker, cluster *engine.Cluster, failover FailoverQueue) *Forwarder {
	f := &Forwarder{
		Cluster: cluster, b: b, failover: failover,
		peers: make(map[string]*Queue),
	}
	f.rerouting.forwarder = f
	return f
}

// ForgetIdlePeers deletes the empty queues to nodes that the cluster has forgotten.
func (f *Forwarder) ForgetIdlePeers() {
	for _, q := range f.allPeers() {
		q.mu.Lock()
		idle := q.isIdle()
		q.mu.Unlock()
		if idle && f.State().IsForgotten(q.node) {
			f.mu.Lock()
			delete(f.peers, q.node)
			f.mu.Unlock()
		}
	}
}

// Peer returns the queue to a node.
func (f *Forwarder) Peer(node string) *Queue {
	f.mu.Lock()
	defer f.mu.Unlock()
	q := f.peers[node]
	if q == nil {
		q = &Queue{
			forwarder: f, node: node, mu: syncx.NewMutex(),
			pauseAbove: memory.Buffer(PauseAbove), dropQoS0Above: memory.Buffer(DropQoS0Above),
		}
		f.peers[node] = q
	}
	return q
}

func (f *Forwarder) allPeers() []*Queue {
	f.mu.Lock()
	defer f.mu.Unlock()
	peers := make([]*Queue, 0, len(f.peers))
	for _, q := range f.peers {
		peers = append(peers, q)
	}
	return peers
}

// AwaitRoom waits while another node has too many outstanding bytes.
func (f *Forwarder) AwaitRoom(ctx context.Context) error {
	if f.congested.Load() == 0 {
		return nil
	}
	for _, q := range f.allPeers() {
		if err := q.await(ctx, func() bool { return !q.isCongested() }); err != nil {
			return err
		}
	}
	return nil
}

// Drain sends all pending batches and waits until they are accepted. It does not wait for a
// node that accepts nothing for LeaveTimeout, perhaps because it cannot be reached from here.
func (f *Forwarder) Drain(ctx context.Context) {
	var peers sync.WaitGroup
	for _, q := range f.allPeers() {
		peers.Go(func() { q.drain(ctx) })
	}
	peers.Wait()
}

// AwaitAnswers sends all pending batches, and waits until they are answered or have come back from
// a failed node.
func (f *Forwarder) AwaitAnswers(ctx context.Context) error {
	for _, q := range f.allPeers() {
		last, err := q.sendAll(ctx)
		if err == nil {
			err = q.await(ctx, func() bool { return q.sent.Through() >= last })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isFromEarlierTerm reports whether the cluster has evicted this node since it routed the messages
// in a batch. Then the batch is not sent: the publishers got no acknowledgement and send the
// messages again through other nodes, and a late copy from this node could be delivered a second
// time.
func (f *Forwarder) isFromEarlierTerm(o *OutgoingBatch) bool {
	return o.routedIndex < f.JoinIndex()
}

// Stalled returns the nodes whose oldest open batch is the same as at the last call.
func (f *Forwarder) Stalled() (nodes []string) {
	f.mu.Lock()
	queues := slices.Collect(maps.Values(f.peers))
	f.mu.Unlock()
	for _, q := range queues {
		q.mu.Lock()
		oldest := q.sent.Through() + 1
		if q.outstanding == 0 {
			oldest = 0
		} else if oldest == q.oldestSeen {
			nodes = append(nodes, q.node)
		}
		q.oldestSeen = oldest
		q.mu.Unlock()
	}
	slices.Sort(nodes)
	return nodes
}

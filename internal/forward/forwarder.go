package forward

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/lock"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
)

// Forwarder sends messages to the other nodes, in batches and in order, and sends them again to
// the heirs of a node that is lost.
type Forwarder struct {
	*engine.Cluster
	b        *engine.Broker
	failover FailoverQueue

	rerouting  Rerouting
	unacked    Unacked    // QoS 2 messages that other nodes have not accepted yet
	rejections Rejections // of which other nodes may not have heard yet
	arrivals   Arrivals
	congested  atomic.Int32 // number of nodes that accept messages too slowly

	mu    sync.Mutex
	peers map[string]*Queue
}

// Rerouting returns the part that sends messages for a failed node to its successors.
func (n *Forwarder) Rerouting() *Rerouting { return &n.rerouting }

// Unacked returns the QoS 2 messages that other nodes have not accepted yet.
func (n *Forwarder) Unacked() *Unacked { return &n.unacked }

// Rejections returns the batches that this node has rejected.
func (n *Forwarder) Rejections() *Rejections { return &n.rejections }

// Arrivals returns the batches that have arrived from each node.
func (n *Forwarder) Arrivals() *Arrivals { return &n.arrivals }

// FailoverQueue is what a forwarder needs from the adoption of sessions.
type FailoverQueue interface {
	// HoldReturned delivers a message to sessions that this node inherits, as soon as they exist.
	HoldReturned(m ReturnedMessage)
	// AwaitIndex returns when this node has applied a change of the members.
	AwaitIndex(ctx context.Context, index uint64) error
}

// ReturnedMessage is a message that a lost node has not accepted. wait is finished when the
// sessions have it.
type ReturnedMessage struct {
	Msg      *core.Message
	Sequence series.ID
	To       engine.FailoverTarget
	Wait     *ack.Pending
}

// NewForwarder returns the forwarder of a node.
func NewForwarder(b *engine.Broker, cluster *engine.Cluster, failover FailoverQueue) *Forwarder {
	n := &Forwarder{
		Cluster: cluster, b: b, failover: failover,
		peers: make(map[string]*Queue),
	}
	n.rerouting.n = n
	return n
}

// ForgetIdlePeers deletes the empty queues to nodes that the cluster has forgotten.
func (n *Forwarder) ForgetIdlePeers() {
	for _, p := range n.allPeers() {
		p.mu.Lock()
		idle := p.isIdle()
		p.mu.Unlock()
		if idle && n.State().IsForgotten(p.node) {
			n.mu.Lock()
			delete(n.peers, p.node)
			n.mu.Unlock()
		}
	}
}

// Peer returns the queue to a node.
func (n *Forwarder) Peer(node string) *Queue {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[node]
	if p == nil {
		p = &Queue{n: n, node: node, mu: lock.New()}
		n.peers[node] = p
	}
	return p
}

func (n *Forwarder) allPeers() []*Queue {
	n.mu.Lock()
	defer n.mu.Unlock()
	peers := make([]*Queue, 0, len(n.peers))
	for _, p := range n.peers {
		peers = append(peers, p)
	}
	return peers
}

// AwaitRoom waits while another node has too many outstanding bytes.
func (n *Forwarder) AwaitRoom(ctx context.Context) error {
	if n.congested.Load() == 0 {
		return nil
	}
	for _, p := range n.allPeers() {
		if err := p.await(ctx, func() bool { return p.outstanding < PauseAbove }); err != nil {
			return err
		}
	}
	return nil
}

// Drain sends all gathered batches and waits until they are accepted. It does not wait for a
// node that accepts nothing for LeaveTimeout, perhaps because it cannot be reached from here.
func (n *Forwarder) Drain(ctx context.Context) {
	var peers sync.WaitGroup
	for _, p := range n.allPeers() {
		peers.Go(func() { p.drain(ctx) })
	}
	peers.Wait()
}

// isFromEarlierTerm reports whether the cluster has removed this node since it routed the messages in a
// batch. Then the batch is not sent: the publishers got no acknowledgement and send the messages
// again through other nodes, and a late copy from this node could be delivered a second time.
func (n *Forwarder) isFromEarlierTerm(o *OutgoingBatch) bool { return o.routedIndex < n.JoinIndex() }

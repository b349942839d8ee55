package engine

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/lock"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
)

// forwarder sends messages to the other nodes, in batches and in order, and sends them again to
// the heirs of a node that is lost.
type forwarder struct {
	*cluster
	b        *Broker
	failover failoverQueue

	rerouting  rerouting
	unacked    unacked    // QoS 2 messages that other nodes have not accepted yet
	rejections rejections // of which other nodes may not have heard yet
	arrivals   arrivals
	congested  atomic.Int32 // number of nodes that accept messages too slowly

	mu    sync.Mutex
	peers map[string]*queue
}

// failoverQueue is what a forwarder needs from the adoption of sessions.
type failoverQueue interface {
	// holdReturned delivers a message to sessions that this node inherits, as soon as they exist.
	holdReturned(m returnedMessage)
	// awaitIndex returns when this node has applied a change of the members.
	awaitIndex(ctx context.Context, index uint64) error
}

// returnedMessage is a message that a lost node has not accepted. wait is finished when the
// sessions have it.
type returnedMessage struct {
	msg      *core.Message
	sequence series.ID
	to       failoverTarget
	wait     *pending
}

// newForwarder returns the forwarder of a node.
func newForwarder(b *Broker, cluster *cluster, failover failoverQueue) *forwarder {
	n := &forwarder{
		cluster: cluster, b: b, failover: failover,
		peers: make(map[string]*queue),
	}
	n.rerouting.n = n
	return n
}

// forgetIdlePeers deletes the empty queues to nodes that the cluster has forgotten.
func (n *forwarder) forgetIdlePeers() {
	for _, p := range n.allPeers() {
		p.mu.Lock()
		idle := p.isIdle()
		p.mu.Unlock()
		if idle && n.state.IsForgotten(p.node) {
			n.mu.Lock()
			delete(n.peers, p.node)
			n.mu.Unlock()
		}
	}
}

// peer returns the queue to a node.
func (n *forwarder) peer(node string) *queue {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peers[node]
	if p == nil {
		p = &queue{n: n, node: node, mu: lock.New()}
		n.peers[node] = p
	}
	return p
}

func (n *forwarder) allPeers() []*queue {
	n.mu.Lock()
	defer n.mu.Unlock()
	peers := make([]*queue, 0, len(n.peers))
	for _, p := range n.peers {
		peers = append(peers, p)
	}
	return peers
}

// awaitRoom waits while another node has too many outstanding bytes.
func (n *forwarder) awaitRoom(ctx context.Context) error {
	if n.congested.Load() == 0 {
		return nil
	}
	for _, p := range n.allPeers() {
		if err := p.await(ctx, func() bool { return p.outstanding < pauseAbove }); err != nil {
			return err
		}
	}
	return nil
}

// drain sends all gathered batches and waits until they are accepted. It does not wait for a
// node that accepts nothing for leaveTimeout, perhaps because it cannot be reached from here.
func (n *forwarder) drain(ctx context.Context) {
	var peers sync.WaitGroup
	for _, p := range n.allPeers() {
		peers.Go(func() { p.drain(ctx) })
	}
	peers.Wait()
}

// isFromEarlierTerm reports whether the cluster has removed this node since it routed the messages in a
// batch. Then the batch is not sent: the publishers got no acknowledgement and send the messages
// again through other nodes, and a late copy from this node could be delivered a second time.
func (n *forwarder) isFromEarlierTerm(o *outgoingBatch) bool { return o.routedIndex < n.joinIndex() }

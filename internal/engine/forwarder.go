package engine

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
)

// forwarder sends messages to the other nodes, in batches and in order, and sends them again to
// the heirs of a node that is lost.
type forwarder struct {
	*clusterState
	b        *Broker
	failover failoverQueue

	rerouting  rerouting
	unaccepted unaccepted // QoS 2 messages that other nodes have not accepted yet
	refusals   refusals   // of which other nodes may not have heard yet
	arrivals   arrivals
	congested  atomic.Int32 // number of nodes that accept messages too slowly

	mu    sync.Mutex
	peers map[string]*peerQueue
}

// failoverQueue is what a forwarder needs from the adoption of sessions.
type failoverQueue interface {
	// holdReturned delivers a message to sessions that this node inherits, as soon as they exist.
	holdReturned(m returnedMessage)
	// awaitTaken returns when this node has applied a change of the members.
	awaitTaken(ctx context.Context, index uint64) error
}

// returnedMessage is a message that a lost node has not accepted. wait is finished when the
// sessions have it.
type returnedMessage struct {
	msg    *core.Message
	series series.ID
	to     inheritance
	wait   *acceptance
}

// newForwarder returns the forwarder of a node.
func newForwarder(b *Broker, cluster *clusterState, failover failoverQueue) *forwarder {
	n := &forwarder{
		clusterState: cluster, b: b, failover: failover,
		peers: make(map[string]*peerQueue),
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

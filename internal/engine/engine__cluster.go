package engine

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
)

// cluster is what the engine knows of its cluster, and shares with the packages that act for
// the cluster. Its methods are the steps of takeover and failover that change sessions.
type cluster struct {
	*member
	b    *Broker
	node clusterNodeActor

	routes *announcer
	rounds *syncRounds
	mirror *mirrorWriter
	// sharedWriter writes to the store that all nodes share; nil if there is none.
	sharedWriter *fencedWriter

	// lastNumber is the greatest number of an entry in a session that has ended; see
	// session.beginNumbers.
	lastNumber      atomic.Uint64
	failedSequences series.Broken
	handledBatches  handledBatches
	acked           recent[groupMessage] // see recordAcked
	// pendingWills counts wills that are being published, or of which the cluster does not know yet
	// that they were.
	pendingWills pendingCount
	// redeliveries counts messages of shared groups that are being handed on or passed on, and
	// sessions that wait to hand them on.
	redeliveries pendingCount
}

// clusterNodeActor is what the engine needs from other nodes. Package node implements it, and
// documents the methods.
type clusterNodeActor interface {
	// start joins the cluster. drainGroups and then stop leave it.
	start(ctx context.Context) error
	drainGroups(ctx context.Context)
	stop(ctx context.Context) error

	// A CONNECT calls claim, and then accept, or cancelRefusedWill if it has a will and is refused.
	claim(ctx context.Context, claim fsm.Claim, expiry uint32, w *will) (uint64, *session, error)
	accept(ctx context.Context, clientID string, epoch uint64) error
	cancelRefusedWill(w *will, removed func() bool) bool

	// These send a message that is being routed to other nodes.
	route(sc *batch) (matched bool)
	routeGroup(sc *batch, name string) (found bool)
	retain(r *routed)
	queryGroups(ctx context.Context, sc *batch) error
	// awaitPeers waits while the queue to another node is full.
	awaitPeers(ctx context.Context) error

	// These make exactly one node publish a will.
	willDelayed(w *will)
	deferWill(w *will)
	willMoved(w *will) bool
	beginWill(w *will, m *Message) *core.Origin
	retryWill(w *will)
	willDone(clientID string, epoch uint64) <-chan struct{}
}

// joinCluster makes a broker that has not been started a node of a cluster. common writes to the
// store that all nodes share, or is nil. The caller calls useStore next.
func (b *Broker) joinCluster(m *member, node clusterNodeActor, restores failoverProgress,
	common *fencedWriter,
) *cluster {
	n := &cluster{member: m, b: b, node: node, sharedWriter: common, rounds: newSyncRounds(m)}
	n.routes = newAnnouncer(m, n.rounds, restores,
		func(name string) fsm.Members { return b.groups.get(name).count() })
	n.mirror = newMirrorWriter(m, common, &b.retainedStore, &b.banList, b.nano)
	b.cluster, b.localWriter = n, nil
	return n
}

// useStore sets where a node of a cluster keeps its persistent sessions.
func (b *Broker) useStore(store sessionStore) { b.journal = &journal{store} }

// flushStore returns when a majority of the nodes, and a shared store, have all changes of
// sessions so far.
func (b *Broker) flushStore(ctx context.Context) error {
	return b.journal.flush(ctx, DurabilityQuorum)
}

// redirectAll disconnects all clients, and sends them to the other nodes.
func (b *Broker) redirectAll(reason string) { b.kickAll(b.cluster.redirectReason(reason)) }

// wakeGroupsNamed has the messages handed on that wait for disconnected members of these groups.
func (b *Broker) wakeGroupsNamed(names ...string) { b.waker.add(names...) }

// awaitRoutes returns when all nodes know these subscriptions, some of which may be nil.
func (n *cluster) awaitRoutes(ctx context.Context, subs []*subscription) error {
	filters := make([]string, 0, len(subs))
	for _, sub := range subs {
		if sub != nil {
			filters = append(filters, sub.filter)
		}
	}
	return n.routes.awaitPropagation(ctx, filters)
}

// redirectReason returns the reason for disconnecting a client that this node cannot serve, with a
// Server Reference if there is one.
func (n *cluster) redirectReason(reason string) closeReason {
	e := n.redirect(reason)
	return closeReason{code: e.ReasonCode, reason: reason, reference: e.ServerReference}
}

package engine

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
)

// clusterState is what the engine knows of its cluster, and shares with the packages that act for
// the cluster. Its methods are the steps of takeover and failover that change sessions.
type clusterState struct {
	*member
	b    *Broker
	node clusterActor

	routes *localRoutes
	rounds *syncRounds
	keeper *keeper
	// commonLog writes to the store that all nodes share; nil if there is none.
	commonLog *commonLog

	// lastNumber is the greatest number of an entry in a session that has ended; see
	// session.beginNumbers.
	lastNumber atomic.Uint64
	broken     series.Broken
	handled    handledBatches
	answered   recent[groupMessage] // see noteAnswered
	// lastWords counts wills that are being published, or of which the cluster does not know yet
	// that they were.
	lastWords tally
	// handingOn counts messages of shared groups that are being handed on or passed on, and
	// sessions that wait to hand them on.
	handingOn tally
}

// clusterActor is what the engine needs from other nodes. Package node implements it, and
// documents the methods.
type clusterActor interface {
	// start joins the cluster. awaitHandedOn and then stop leave it.
	start(ctx context.Context) error
	awaitHandedOn(ctx context.Context)
	stop(ctx context.Context) error

	// A CONNECT calls claim, and then accept, or voidRefused if it has a will and is refused.
	claim(ctx context.Context, claim fsm.Claim, expiry uint32, w *will) (uint64, *session, error)
	accept(ctx context.Context, clientID string, epoch uint64) error
	voidRefused(w *will, removed func() bool) bool

	// These send a message that is being routed to other nodes.
	route(sc *scratch) (matched bool)
	routeGroup(sc *scratch, name string) (found bool)
	retain(r *routing)
	askGroups(ctx context.Context, sc *scratch) error
	// awaitPeers waits while the queue to another node is full.
	awaitPeers(ctx context.Context) error

	// These make exactly one node publish a will.
	delays(w *will)
	publishLater(w *will)
	leavesToOthers(w *will) bool
	beginWill(w *will, m *Message) *core.Origin
	publishAgain(w *will)
	willDone(clientID string, epoch uint64) <-chan struct{}
}

// joinCluster makes a broker that has not been started a node of a cluster. common writes to the
// store that all nodes share, or is nil. The caller calls useStore next.
func (b *Broker) joinCluster(m *member, node clusterActor, restores restoreProgress,
	common *commonLog,
) *clusterState {
	n := &clusterState{member: m, b: b, node: node, commonLog: common, rounds: newSyncRounds(m)}
	n.routes = newLocalRoutes(m, n.rounds, restores,
		func(name string) fsm.Members { return b.groups.get(name).count() })
	n.keeper = newKeeper(m, common, &b.retained, &b.bans, b.nano)
	b.cluster, b.ownLog = n, nil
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
func (b *Broker) redirectAll(reason string) { b.kickAll(b.cluster.goElsewhere(reason)) }

// wakeGroupsNamed has the messages handed on that wait for disconnected members of these groups.
func (b *Broker) wakeGroupsNamed(names ...string) { b.waker.add(names...) }

// disownAll marks all sessions as lost, after the cluster has removed this node.
func (n *clusterState) disownAll() {
	for _, s := range n.b.sessions.all() {
		s.disown(phaseLost)
	}
}

// withdrawAllLost calls withdrawLost for all sessions.
func (n *clusterState) withdrawAllLost() {
	for _, s := range n.b.sessions.all() {
		s.withdrawLost()
	}
}

// awaitRoutes returns when all nodes know these subscriptions, some of which may be nil.
func (n *clusterState) awaitRoutes(ctx context.Context, subs []*subscription) error {
	filters := make([]string, 0, len(subs))
	for _, sub := range subs {
		if sub != nil {
			filters = append(filters, sub.filter)
		}
	}
	return n.routes.settle(ctx, filters)
}

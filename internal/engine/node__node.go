package engine

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/fsm"
)

// clusterNode acts for the cluster on this node. It is the state machine of the replicated log,
// and the clusterNodeActor of the engine.
type clusterNode struct {
	*cluster
	*forwarder
	b         *Broker
	logStore  *logStore
	placement placement

	remote      remoteRoutes
	failovers   failovers
	moveLimiter moveLimiter
	attempts    recent[uint64] // that have succeeded; see relay.attempt
	// SharedRoundRobin positions, by hash of the group
	turns [256]atomic.Uint64

	mu         sync.Mutex
	wills      map[willKey]*will         // adopted, delayed, or done; see willDone
	willPauses map[willKey]chan struct{} // see retryWill
	relays     map[string][]relay        // by shared group
	relayed    map[uint64]*relayDelivery // by relay.attempt
}

// chooseStore keeps the sessions in the shared store, or in the replicated log if common is nil.
func (n *clusterNode) chooseStore(common *fencedWriter) {
	n.logStore = newLogStore(n.member, common != nil,
		func() bool { return n.failovers.unreadable.Load() != nil })
	if common == nil {
		n.placement = logPlacement{n}
		n.b.useStore(n.logStore)
		return
	}
	n.placement = sharedPlacement{n, common}
	n.b.useStore(&sharedStore{n: n, log: common, logStore: n.logStore})
}

// start joins the cluster, without waiting for other nodes.
func (n *clusterNode) start(ctx context.Context) error {
	if err := n.open(ctx, (*stateMachine)(n)); err != nil {
		return err
	}
	n.spawn(n.failovers.run)
	n.spawn(func() { n.logStore.run(n.context) })
	n.spawn(n.routes.run)
	n.spawn(n.rounds.run)
	if n.sharedWriter != nil {
		n.mirror.start(n.rewriteSessions)
	}
	n.discover()
	return nil
}

// awaitPeers waits while the queue to another node is full.
func (n *clusterNode) awaitPeers(ctx context.Context) error { return n.forwarder.awaitRoom(ctx) }

// stop leaves the cluster, after the connections have ended.
func (n *clusterNode) stop(ctx context.Context) error {
	if n.context == nil {
		return nil
	}
	n.beginLeaving()
	n.forwarder.drain(ctx)
	if n.replicator.Serving() {
		leaving, cancel := context.WithTimeout(ctx, leaveTimeout)
		n.pendingWills.await(leaving) // otherwise the heir publishes the wills again
		cancel()
	}
	n.stopReceiving()
	// Otherwise they might give messages that this node has accepted to further members of groups.
	n.b.flushJournal(ctx)
	err := n.shutDown()
	n.mu.Lock()
	for _, w := range n.wills {
		w.stop()
	}
	n.mu.Unlock()
	return err
}

// NewNode returns the broker of a node in the cluster c. cfg.Storage must be nil, or a
// FencedStorage that all nodes share. NewNode does no I/O and starts no goroutine.
func NewNode(cfg Config, c Replicator) *Broker {
	b := New(cfg)
	shared, _ := cfg.Storage.(FencedStorage)
	newClusterNode(b, c, shared)
	return b
}

// newClusterNode makes b a node of the cluster c. shared is nil if the nodes share no store.
func newClusterNode(b *Broker, c Replicator, shared FencedStorage) *clusterNode {
	n := &clusterNode{
		b: b, wills: make(map[willKey]*will), willPauses: make(map[willKey]chan struct{}),
		relays: make(map[string][]relay), relayed: make(map[uint64]*relayDelivery),
	}
	n.remote.reset()
	n.failovers.init(n)
	m := newMember(options{
		cluster: c, state: fsm.New((*stateObserver)(n)), logger: b.Logger(), sharedStore: shared != nil,
		leaseExpired: func() {
			b.redirectAll("this node has no contact with the majority of its cluster")
		},
	})
	var common *fencedWriter
	if shared != nil {
		common = newFencedWriter(shared, b.Logger(), n.checkStale, n.proposeDedupRecords)
	}
	n.cluster = b.joinCluster(m, n, &n.failovers, common)
	n.forwarder = newForwarder(b, n.cluster, &n.failovers)
	n.chooseStore(common)
	return n
}

// joinAttempt is what this node does after it has joined the cluster, and before it serves clients.
// The cluster may give the node up meanwhile, and the node may join again. The earlier joining must
// then have no further effect. So it changes the node and the replicated state only through
// ifMember.
type joinAttempt struct {
	n     *clusterNode
	since uint64 // the log index at which the node has joined
}

// run lets the node serve clients when it has its sessions, and all nodes know their subscriptions.
func (j joinAttempt) run() {
	n := j.n
	if n.failovers.await(n.context) != nil {
		return
	}
	if n.placement.begin(n.context, j) != nil {
		return
	}
	if j.announceRoutes() != nil || j.ifMember(func() { n.routesAnnounced() }) != nil {
		return
	}
	n.notify()
	n.publishPendingWills()
}

// isOutdated reports whether the cluster has given the node up since.
func (j joinAttempt) isOutdated() bool { return !j.n.isUp() || j.n.joinIndex() != j.since }

// ifMember calls do, unless the joining is over. Then it returns errEvicted. do must not block.
func (j joinAttempt) ifMember(do func()) (err error) {
	j.n.withinTerm(func() {
		if j.isOutdated() {
			err = errEvicted
			return
		}
		do()
	})
	return err
}

// announceRoutes returns nil when all nodes know the subscriptions on this one. It has no time
// limit, since there may be no majority for a long time.
func (j joinAttempt) announceRoutes() error {
	n := j.n
	n.routes.announceAll()
	for {
		if err := n.routes.awaitAllPropagated(n.context); err == nil || n.context.Err() != nil || j.isOutdated() {
			return err
		}
	}
}

// proposeAsync is Replicator.ProposeAsync. If the joining is over, it calls done at once.
func (j joinAttempt) proposeAsync(cmd []byte, done func(any, error)) {
	if err := j.ifMember(func() { j.n.replicator.ProposeAsync(cmd, done) }); err != nil {
		done(nil, err)
	}
}

// outcome is what the Replicator reports for a command.
type outcome struct {
	result any
	err    error
}

// propose is Replicator.Propose. It fails if the joining is over.
func (j joinAttempt) propose(ctx context.Context, cmd []byte) (any, error) {
	done := make(chan outcome, 1)
	j.proposeAsync(cmd, func(result any, err error) { done <- outcome{result, err} })
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

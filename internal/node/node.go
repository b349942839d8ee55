package node

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/node/replication"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// clusterNode is the part of a broker that acts for the cluster. It is the state machine of the
// replicated log, and implements engine.Node.
type clusterNode struct {
	*engine.Cluster
	*forward.Forwarder
	b          *engine.Broker
	logStore   *replication.Store
	placement  placement
	disks      disks
	fullQueues fullQueues
	storeLease *storeLease      // nil unless the nodes share a store
	spool      *sessionkv.Spool // nil unless backlogs are on this node's disk

	remote     remoteRoutes
	failovers  failovers
	adoptions  adoptions
	reader     sessionReader
	background backgroundQueue
	attempts   dedup.Recent[uint64] // that have succeeded; see relay.attempt
	// turns has an *atomic.Uint64 for each shared group: the number of messages from this node.
	turns sync.Map

	migration migration
	// halted is set, and haltedSignal closed, when this node cannot apply the log; see halt.
	halted       atomic.Bool
	haltedSignal chan struct{}

	mu         sync.Mutex
	wills      map[willKey]*engine.Will  // restored, delayed, or done; see WillDone
	willPauses map[willKey]chan struct{} // see RetryWill
	lateWills  lateWills                 // it has a lock of its own
	relays     map[relayQueue][]relay
	relayed    map[uint64]*relayDelivery // by relay.attempt
}

// chooseStore stores the sessions in the shared store, or in the replicated log if writer is nil.
func (n *clusterNode) chooseStore(writer *kv.SharedWriter) {
	n.logStore = replication.NewStore(n.Member, writer != nil,
		func() bool { return n.failovers.unreadable.Load() != nil })
	if writer == nil {
		n.logStore.CommitTime = &n.b.Counters().CommitTime
		n.logStore.IsListed = n.b.IsListed
		n.placement = logPlacement{n}
		n.b.UseStore(n.logStore)
		n.b.UsePaging(logPages{n})
		return
	}
	n.placement = sharedPlacement{n, writer}
	n.b.UseStore(&sharedStore{n: n, log: writer, logStore: n.logStore})
}

// Start joins the cluster, without waiting for other nodes.
func (n *clusterNode) Start(ctx context.Context) error {
	n.Handle(roomRequest, n.hearRoom)
	n.Handle(fullRequest, n.hearFullQueues)
	n.Handle(exchangesRequest, n.serveExchanges)
	n.Handle(restoreRequest, n.serveRestore)
	n.Handle(inFlightRequest, n.serveInFlight)
	n.Handle(settleRequest, n.serveSettle)
	if n.storeLease != nil {
		n.Handle(renewalRequest, n.storeLease.serveRenewal)
		n.Handle(objectionRequest, n.storeLease.serveObjection)
		n.SetStoreLease(clock.Deadline{})
	}
	if err := n.Open(ctx, (*stateMachine)(n)); err != nil {
		return err
	}
	n.Spawn(n.leaveWhenHalted)
	n.Spawn(n.failovers.run)
	n.Spawn(n.adoptions.endInheritance)
	if n.spool != nil {
		n.Spawn(n.spool.Run)
	}
	if n.SharedWriter() == nil {
		n.Spawn(n.watchDisks)
	}
	if !n.IsWitness() {
		n.Spawn(n.expectSessions)
	}
	n.Spawn(n.watchFullQueues)
	n.Spawn(func() { n.logStore.Run(n.Context()) })
	n.Spawn(n.Routes().Run)
	n.Spawn(n.Rounds().Run)
	if n.SharedWriter() != nil {
		n.Mirror().Start(n.RewriteSessions)
		n.Spawn(n.storeLease.run)
	}
	n.Discover()
	return nil
}

// AwaitPeers waits while the queue to another node is full.
func (n *clusterNode) AwaitPeers(ctx context.Context) error { return n.Forwarder.AwaitRoom(ctx) }

// Stop leaves the cluster, after the connections have ended.
func (n *clusterNode) Stop(ctx context.Context) error {
	if n.Context() == nil {
		return nil
	}
	n.BeginLeaving()
	n.Forwarder.Drain(ctx)
	if n.Replicator().Serving() {
		leaving, cancel := context.WithTimeout(ctx, membership.LeaveTimeout)
		n.PendingWills().Await(leaving) // otherwise the successor publishes the wills again
		cancel()
	}
	n.StopReceiving()
	// Otherwise they might give messages that this node has accepted to further members of groups.
	n.b.FlushJournal(ctx)
	if n.SharedWriter() != nil {
		checking, cancel := context.WithTimeout(ctx, membership.LeaveTimeout)
		n.Mirror().CheckNow(checking)
		n.storeLease.leaveRuns(checking)
		n.storeLease.markStop(checking)
		cancel()
	}
	err := n.ShutDown()
	if n.storeLease != nil {
		n.storeLease.release(ctx)
	}
	n.mu.Lock()
	for _, w := range n.wills {
		w.Cancel()
	}
	n.mu.Unlock()
	return err
}

// New returns the broker of a node in the cluster c. cfg.Storage must be nil, or a
// FencedStorage that all nodes share. New does no I/O and starts no goroutine.
func New(cfg engine.Config, c membership.Replicator) *engine.Broker {
	return NewReplica(cfg, c, nil)
}

// NewReplica is New for a disposable replica, whose cfg.Storage must be a FencedStorage.
func NewReplica(cfg engine.Config, c membership.Replicator,
	log clusterapi.StatelessLog,
) *engine.Broker {
	b := engine.New(cfg)
	newClusterNode(b, c, leaseConfig(cfg), log)
	return b
}

func leaseConfig(cfg engine.Config) lease.Config {
	shared, _ := cfg.Storage.(kv.FencedStorage)
	return lease.Config{
		Store: shared, ClusterName: cfg.ClusterName, Secrets: cfg.SecretFingerprints,
	}
}

// newClusterNode makes b a node of the cluster c. store.Store is nil if the nodes share no store,
// and replica is nil for a named node.
func newClusterNode(b *engine.Broker, c membership.Replicator, store lease.Config,
	replica clusterapi.StatelessLog,
) *clusterNode {
	shared := store.Store
	n := &clusterNode{
		b: b, wills: make(map[willKey]*engine.Will), willPauses: make(map[willKey]chan struct{}),
		relays: make(map[relayQueue][]relay), relayed: make(map[uint64]*relayDelivery),
	}
	n.haltedSignal = make(chan struct{})
	n.remote.Reset()
	n.failovers.init(n)
	n.adoptions = adoptions{n: n, wake: make(chan struct{}, 1)}
	n.reader = sessionReader{n: n, unread: make(map[*engine.UnreadSession]*sessionRead)}
	m := membership.NewMember(membership.Options{
		Cluster: c, State: fsm.New((*stateObserver)(n)), Logger: b.Logger(),
		SharedStore:  shared != nil,
		LeaseExpired: func() { b.RedirectAll(n.ReasonForClients()) },
	})
	var writer *kv.SharedWriter
	if shared != nil {
		lane := kv.NewFencedWriter(shared, b.Logger(), n.checkStale, n.proposeDedupRecords)
		lane.CommitTime = &b.Counters().CommitTime
		n.storeLease = newStoreLease(n, store, replica)
		lane.Gate = &n.storeLease.gate
		lane.InDoubt = func() bool { return !c.Serving() }
		writer = kv.NewSharedWriter(lane)
	}
	n.Cluster = b.JoinCluster(m, n, &n.failovers, writer)
	n.Forwarder = forward.NewForwarder(b, n.Cluster, &n.failovers)
	n.chooseStore(writer)
	return n
}

// joinAttempt is what this node does after it has joined the cluster, and before it serves clients.
//
// The cluster may evict the node meanwhile, and the node may join again. The earlier attempt must
// then have no further effect. So it changes the node and the replicated state only through
// ifMember.
type joinAttempt struct {
	n     *clusterNode
	since uint64 // the log index at which the node has joined
}

// run lets the node serve clients when it has its sessions, and all nodes know their subscriptions.
func (j joinAttempt) run() {
	n := j.n
	if n.failovers.Await(n.Context()) != nil {
		return
	}
	n.flushAfterEviction()
	if n.placement.begin(n.Context(), j) != nil {
		return
	}
	if j.announceRoutes() != nil || j.ifMember(func() { n.RoutesAnnounced() }) != nil {
		return
	}
	n.Notify()
	n.publishPendingWills()
	_ = n.Routes().RemoveUnused(n.Context()) // a route too many does no harm
}

// isOutdated reports whether the cluster has evicted the node since.
func (j joinAttempt) isOutdated() bool { return !j.n.IsUp() || j.n.JoinIndex() != j.since }

// ifMember calls do, unless the attempt is outdated. Then it returns ErrEvicted. do must not block.
func (j joinAttempt) ifMember(do func()) (err error) {
	j.n.WithinTerm(func() {
		if j.isOutdated() {
			err = membership.ErrEvicted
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
	n.Routes().AnnounceAll()
	for {
		err := n.Routes().AnnounceMissing(n.Context(), n.AbsentFilters())
		if err == nil || n.Context().Err() != nil || j.isOutdated() {
			return err
		}
	}
}

// proposeAsync is Replicator.ProposeAsync. If the attempt is outdated, it calls done at once.
func (j joinAttempt) proposeAsync(cmd []byte, done func(any, error)) {
	if err := j.ifMember(func() { j.n.Replicator().ProposeAsync(cmd, done) }); err != nil {
		done(nil, err)
	}
}

// outcome is what the Replicator reports for a command.
type outcome struct {
	result any
	err    error
}

// propose is Replicator.Propose. It fails if the attempt is outdated.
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

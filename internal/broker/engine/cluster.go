package engine

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/persist"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Cluster is what the engine knows of its cluster, and shares with the packages that act for
// the cluster. Its methods are the steps of takeover and failover that change sessions.
//
// It has no lock of its own, and any goroutine may call it. Its fields are set before the broker
// starts, or synchronise themselves.
type Cluster struct {
	*membership.Member
	b    *Broker
	node Node

	routes *routes.Announcer
	rounds *routes.Rounds
	mirror *persist.Mirror
	// sharedWriter writes to the store that all nodes share; nil if there is none.
	sharedWriter *kv.SharedWriter

	// lastNumber is the greatest number of an entry in a session that has ended; see
	// Place.BeginNumbers.
	lastNumber      atomic.Uint64
	failedSequences core.FailedSequences
	handledBatches  dedup.HandledBatches
	seen            monitor.MemberEvents
	acked           dedup.Recent[GroupMessage] // see recordAcked
	// pendingWills counts wills that are being published, or of which the cluster does not know yet
	// that they were.
	pendingWills syncx.PendingCount
}

// Routes returns the announcer of this node's filters.
func (cl *Cluster) Routes() *routes.Announcer { return cl.routes }

// Rounds returns the sync rounds in which this node catches up with all others.
func (cl *Cluster) Rounds() *routes.Rounds { return cl.rounds }

// Mirror returns the writer of retained messages, wills and bans to a shared store.
func (cl *Cluster) Mirror() *persist.Mirror { return cl.mirror }

// SharedWriter returns the writer to the store that all nodes share, or nil.
func (cl *Cluster) SharedWriter() *kv.SharedWriter { return cl.sharedWriter }

// FailedSequences returns the publish sequences in which a message was refused.
func (cl *Cluster) FailedSequences() *core.FailedSequences { return &cl.failedSequences }

// HandledBatches returns the last batch from each node that was completely handled.
func (cl *Cluster) HandledBatches() *dedup.HandledBatches { return &cl.handledBatches }

// PendingWills counts wills that are being published, or not yet recorded as published.
func (cl *Cluster) PendingWills() *syncx.PendingCount { return &cl.pendingWills }

// Redeliveries counts messages of shared groups that are on their way to another member.
func (cl *Cluster) Redeliveries() *syncx.PendingCount { return &cl.b.redeliveries }

// Node is what the engine needs from other nodes. Package node implements it, and
// documents the methods.
type Node interface {
	SessionFinder

	// Start joins the cluster. DrainGroups and then Stop leave it.
	Start(ctx context.Context) error
	DrainGroups(ctx context.Context)
	Stop(ctx context.Context) error

	// A CONNECT calls Claim, and then Accept. If it is refused after the Claim, it calls Withdraw,
	// and CancelRefusedWill if it has a will.
	Claim(ctx context.Context, claim fsm.Claim, expiry uint32, w *Will) (uint64, *Session, error)
	Accept(ctx context.Context, clientID string, epoch uint64) error
	Withdraw(w fsm.Withdrawal)
	// AwaitReplaced comes before Accept if the client gets a new session.
	AwaitReplaced(ctx context.Context, s *Session, epoch uint64, expiry uint32) error
	CancelRefusedWill(w *Will, evicted func() bool) bool

	// AdoptionFor returns nil unless sessions that are still to be adopted may match a topic. The
	// channel is closed when they are.
	AdoptionFor(topic string) <-chan struct{}
	// Read has the queue of a session read, and Hurry has that done before others. Neither blocks.
	Read(u *UnreadSession)
	Hurry(u *UnreadSession)
	// AwaitReads waits until each queue that Read was asked to load is in memory.
	AwaitReads(ctx context.Context) error

	// These send a message that is being routed to other nodes.
	Route(batch *Batch) (matched bool)
	RouteGroup(batch *Batch, name string) (found bool)
	// HasOtherRoutes reports whether other nodes have subscribers for the message, apart from the
	// members of a group.
	HasOtherRoutes(batch *Batch, group string) bool
	Retain(r *Routed)
	QueryGroups(ctx context.Context, batch *Batch) error
	// OpenExchanges returns the packet identifiers of a client's QoS 2 messages that have reached
	// any node, and that the client may send again.
	OpenExchanges(ctx context.Context, clientID string) ([]uint16, error)
	// FlushPeers waits for the messages that other nodes have routed to this one so far.
	FlushPeers(ctx context.Context) error
	// Settle waits until the messages that any node has routed so far are accepted or refused.
	Settle(ctx context.Context) error
	// AwaitPeers waits while the queue to another node is full.
	AwaitPeers(ctx context.Context) error

	// Waits says what acknowledgements have waited for since the last call, apart from the store.
	Waits() []string
	// StoreWarnings returns the warnings of the status about a shared store.
	StoreWarnings() []string

	// These make exactly one node publish a will.
	WillDelayed(w *Will)
	DeferWill(w *Will)
	WillMoved(w *Will) bool
	BeginWill(w *Will, m *Message) *core.Origin
	RetryWill(w *Will)
	WillDone(clientID string, epoch uint64) <-chan struct{}
}

// StoreWarnings returns the warnings of the status about a store that others can reach.
func (b *Broker) StoreWarnings() []string {
	if b.cluster == nil {
		return b.keeper.Warnings()
	}
	return b.cluster.node.StoreWarnings()
}

// JoinCluster makes a broker that has not been started a node of a cluster. shared writes to the
// store that all nodes share, or is nil. The caller calls UseStore next.
func (b *Broker) JoinCluster(m *membership.Member, node Node, restores routes.FailoverProgress,
	shared *kv.SharedWriter,
) *Cluster {
	cl := &Cluster{Member: m, b: b, node: node, sharedWriter: shared, rounds: routes.NewRounds(m)}
	cl.routes = routes.NewAnnouncer(m, cl.rounds, restores,
		func(name string) fsm.Members { return b.groups.Get(name).announced() },
		b.sessions.absent.HasFilter)
	cl.mirror = persist.NewMirror(m, shared, &b.retainedStore, &b.banList, &b.tables, b.Nano)
	b.cluster = cl
	b.localWriter = nil
	b.keeper.JoinCluster()
	b.access.Epoch().JoinCluster(m)
	b.bans.JoinCluster(m, cl.mirror, shared != nil)
	b.tenants.JoinCluster(m)
	b.userLimits.Peers = m
	m.Handle(limits.UserCountRequest, b.userLimits.ServeCount)
	m.Handle(limits.UserClientsRequest, b.userLimits.ServeClients)
	cl.pageSharedStore()
	return cl
}

// UseStore sets where a node of a cluster stores its persistent sessions.
func (b *Broker) UseStore(store Store) { b.journal = &journal{store} }

// FlushStore returns when the store, and a majority of the nodes, have all changes so far.
func (b *Broker) FlushStore(ctx context.Context) error {
	return b.journal.flush(ctx, ack.DurabilityQuorum)
}

// FlushSession is FlushStore for the changes of one session.
func (b *Broker) FlushSession(ctx context.Context, clientID string) error {
	return b.journalOf(clientID).flush(ctx, ack.DurabilityQuorum)
}

// RedirectAll disconnects all clients, and sends them to the other nodes.
func (b *Broker) RedirectAll(reason string) { b.kickAll(b.cluster.redirectReason(reason)) }

// WakeGroupsNamed triggers the redelivery of messages that wait for disconnected members of these
// groups.
func (b *Broker) WakeGroupsNamed(names ...string) {
	for _, name := range names {
		b.waker.Add(name)
	}
}

// AwaitRoutes returns when all nodes know these subscriptions, some of which may be nil.
func (cl *Cluster) AwaitRoutes(ctx context.Context, subs []*Subscription) error {
	filters := make([]string, 0, len(subs))
	for _, sub := range subs {
		if sub != nil {
			filters = append(filters, sub.filter)
		}
	}
	return cl.routes.AwaitPropagation(ctx, filters)
}

// redirectReason returns the reason for disconnecting a client that this node cannot serve, with a
// Server Reference if there is one.
func (cl *Cluster) redirectReason(reason string) closeReason {
	e := cl.Redirect(reason)
	return closeReason{code: e.ReasonCode, reason: reason, reference: e.ServerReference}
}

// whenReplicated calls fn when all nodes know what has happened to a session so far. It does not
// call fn if the cluster evicts this node before that, even if the node has joined again: its
// successors then have its sessions. The caller may hold a lock that fn takes.
func (b *Broker) whenReplicated(clientID string, fn func()) {
	b.whenReplicatedUnless(clientID, b.watchEviction(), fn)
}

func (b *Broker) whenReplicatedUnless(clientID string, evicted func() bool, fn func()) {
	cl := b.cluster
	b.redeliveries.Add()
	b.journalOf(clientID).later(func(code packets.ReasonCode) {
		if evicted() || cl.Context().Err() != nil {
			b.redeliveries.Done()
			return
		}
		cl.Spawn(func() {
			defer b.redeliveries.Done()
			if code.IsError() { // the store fails, or another node has one of the sessions
				cl.Sleep(kv.RetryInterval)
				b.whenReplicatedUnless(clientID, evicted, fn)
				return
			}
			fn()
		})
	}, b.storedSafely())
}

// watchEviction returns a function that reports whether the cluster has evicted this node since,
// even if the node has joined again. Its successors then have the sessions that it had.
func (b *Broker) watchEviction() func() bool {
	cl := b.cluster
	if cl == nil {
		return func() bool { return false }
	}
	index := cl.AppliedIndex()
	return func() bool { return cl.WasEvictedSince(index) }
}

// The methods below work with a nil Cluster, so that their callers need not ask for one.

// countRoute counts n more subscriptions for a filter, and refreshRoute announces a group again.
func (cl *Cluster) countRoute(filter string, n int) {
	if cl != nil {
		cl.routes.Count(filter, n)
	}
}

func (cl *Cluster) refreshRoute(group string) {
	if cl != nil {
		cl.routes.Refresh(group)
	}
}

// awaitUnsubscribed waits until the other nodes know that subscriptions have ended. They no longer
// exist on this node, so an error in telling the others is not worth a refusal.
func (cl *Cluster) awaitUnsubscribed(ctx context.Context, gone ...*Subscription) {
	if cl != nil && len(gone) > 0 {
		_ = cl.AwaitRoutes(ctx, gone)
	}
}

// shareWatermarks lets equal watermarks share their memory. marks may be nil.
func (cl *Cluster) shareWatermarks(marks *dedup.Watermarks) *dedup.Watermarks {
	if cl == nil || marks == nil {
		return marks
	}
	return cl.handledBatches.Share(marks)
}

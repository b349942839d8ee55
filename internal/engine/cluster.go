package engine

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/mirror"
	"github.com/shoalmq/shoal/internal/routes"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/internal/syncx"
)

// Cluster is what the engine knows of its cluster, and shares with the packages that act for
// the cluster. Its methods are the steps of takeover and failover that change sessions.
type Cluster struct {
	*membership.Member
	b    *Broker
	node Node

	routes *routes.Announcer
	rounds *routes.Rounds
	mirror *mirror.Writer
	// sharedWriter writes to the store that all nodes share; nil if there is none.
	sharedWriter *kv.FencedWriter

	// lastNumber is the greatest number of an entry in a session that has ended; see
	// Session.BeginNumbers.
	lastNumber      atomic.Uint64
	failedSequences series.Failed
	handledBatches  HandledBatches
	acked           Recent[GroupMessage] // see recordAcked
	// pendingWills counts wills that are being published, or of which the cluster does not know yet
	// that they were.
	pendingWills syncx.PendingCount
	// redeliveries counts messages of shared groups that are being redelivered or relayed, and
	// sessions that wait to redeliver them.
	redeliveries syncx.PendingCount
}

// Routes returns the announcer of this node's filters.
func (n *Cluster) Routes() *routes.Announcer { return n.routes }

// Rounds returns the sync rounds in which this node catches up with all others.
func (n *Cluster) Rounds() *routes.Rounds { return n.rounds }

// Mirror returns the writer of retained messages, wills and bans to a shared store.
func (n *Cluster) Mirror() *mirror.Writer { return n.mirror }

// SharedWriter returns the writer to the store that all nodes share, or nil.
func (n *Cluster) SharedWriter() *kv.FencedWriter { return n.sharedWriter }

// FailedSequences returns the publish sequences in which a message was refused.
func (n *Cluster) FailedSequences() *series.Failed { return &n.failedSequences }

// HandledBatches returns the last batch from each node that was completely handled.
func (n *Cluster) HandledBatches() *HandledBatches { return &n.handledBatches }

// PendingWills counts wills that are being published, or not yet recorded as published.
func (n *Cluster) PendingWills() *syncx.PendingCount { return &n.pendingWills }

// Redeliveries counts messages of shared groups that are on their way to another member.
func (n *Cluster) Redeliveries() *syncx.PendingCount { return &n.redeliveries }

// Node is what the engine needs from other nodes. Package node implements it, and
// documents the methods.
type Node interface {
	// Start joins the cluster. DrainGroups and then Stop leave it.
	Start(ctx context.Context) error
	DrainGroups(ctx context.Context)
	Stop(ctx context.Context) error

	// A CONNECT calls Claim, and then Accept, or CancelRefusedWill if it has a will and is refused.
	Claim(ctx context.Context, claim fsm.Claim, expiry uint32, w *Will) (uint64, *Session, error)
	Accept(ctx context.Context, clientID string, epoch uint64) error
	CancelRefusedWill(w *Will, removed func() bool) bool

	// These send a message that is being routed to other nodes.
	Route(sc *Batch) (matched bool)
	RouteGroup(sc *Batch, name string) (found bool)
	Retain(r *Routed)
	QueryGroups(ctx context.Context, sc *Batch) error
	// AwaitPeers waits while the queue to another node is full.
	AwaitPeers(ctx context.Context) error

	// These make exactly one node publish a will.
	WillDelayed(w *Will)
	DeferWill(w *Will)
	WillMoved(w *Will) bool
	BeginWill(w *Will, m *Message) *core.Origin
	RetryWill(w *Will)
	WillDone(clientID string, epoch uint64) <-chan struct{}
}

// JoinCluster makes a broker that has not been started a node of a cluster. shared writes to the
// store that all nodes share, or is nil. The caller calls UseStore next.
func (b *Broker) JoinCluster(m *membership.Member, node Node, restores routes.FailoverProgress,
	common *kv.FencedWriter,
) *Cluster {
	n := &Cluster{Member: m, b: b, node: node, sharedWriter: common, rounds: routes.NewRounds(m)}
	n.routes = routes.NewAnnouncer(m, n.rounds, restores,
		func(name string) fsm.Members { return b.groups.Get(name).Count() })
	n.mirror = mirror.NewWriter(m, common, &b.retainedStore, &b.banList, b.Nano)
	b.cluster, b.localWriter = n, nil
	return n
}

// UseStore sets where a node of a cluster stores its persistent sessions.
func (b *Broker) UseStore(store Store) { b.journal = &journal{store} }

// FlushStore returns when a majority of the nodes, and a shared store, have all changes of
// sessions so far.
func (b *Broker) FlushStore(ctx context.Context) error {
	return b.journal.flush(ctx, ack.DurabilityQuorum)
}

// RedirectAll disconnects all clients, and sends them to the other nodes.
func (b *Broker) RedirectAll(reason string) { b.kickAll(b.cluster.redirectReason(reason)) }

// WakeGroupsNamed triggers the redelivery of messages that wait for disconnected members of these
// groups.
func (b *Broker) WakeGroupsNamed(names ...string) { b.waker.add(names...) }

// AwaitRoutes returns when all nodes know these subscriptions, some of which may be nil.
func (n *Cluster) AwaitRoutes(ctx context.Context, subs []*Subscription) error {
	filters := make([]string, 0, len(subs))
	for _, sub := range subs {
		if sub != nil {
			filters = append(filters, sub.filter)
		}
	}
	return n.routes.AwaitPropagation(ctx, filters)
}

// redirectReason returns the reason for disconnecting a client that this node cannot serve, with a
// Server Reference if there is one.
func (n *Cluster) redirectReason(reason string) closeReason {
	e := n.Redirect(reason)
	return closeReason{code: e.ReasonCode, reason: reason, reference: e.ServerReference}
}

package engine

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// clusterNode acts for the cluster on this node. It is the state machine of the replicated log,
// and the clusterActor of the engine.
type clusterNode struct {
	*clusterState
	*forwarder
	b           *Broker
	replication *replication
	homes       homes

	remote    remoteRoutes
	adoptions adoptions
	moveTurns moveTurns
	attempts  recent[uint64] // that have succeeded; see passing.attempt
	// SharedRoundRobin positions, by hash of the group
	turns [256]atomic.Uint64

	mu         sync.Mutex
	wills      map[willKey]*will         // adopted, delayed, or done; see willDone
	willPauses map[willKey]chan struct{} // see publishAgain
	passing    map[string][]passing      // by shared group
	givings    map[uint64]*giving        // by passing.attempt
}

// newClusterNode makes b a node of the cluster c. shared is nil if the nodes share no store.
func newClusterNode(b *Broker, c Cluster, shared FencedStorage) *clusterNode {
	n := &clusterNode{
		b: b, wills: make(map[willKey]*will), willPauses: make(map[willKey]chan struct{}),
		passing: make(map[string][]passing), givings: make(map[uint64]*giving),
	}
	n.remote.reset()
	n.adoptions.init(n)
	m := newMember(memberConfig{
		cluster: c, state: fsm.New((*follower)(n)), logger: b.Logger(), sharedStore: shared != nil,
		leaseExpired: func() {
			b.redirectAll("this node has no contact with the majority of its cluster")
		},
	})
	var common *commonLog
	if shared != nil {
		common = newCommonLog(shared, b.Logger(), n.gone, n.note)
	}
	n.clusterState = b.joinCluster(m, n, &n.adoptions, common)
	n.forwarder = newForwarder(b, n.clusterState, &n.adoptions)
	n.chooseStore(common)
	return n
}

// chooseStore keeps the sessions in the shared store, or in the replicated log if common is nil.
func (n *clusterNode) chooseStore(common *commonLog) {
	n.replication = newReplication(n.member, common != nil,
		func() bool { return n.adoptions.unread.Load() != nil })
	if common == nil {
		n.homes = replicatedHomes{n}
		n.b.useStore(n.replication)
		return
	}
	n.homes = commonHomes{n, common}
	n.b.useStore(&commonStore{n: n, log: common, agreed: n.replication})
}

// start joins the cluster, without waiting for other nodes.
func (n *clusterNode) start(ctx context.Context) error {
	if err := n.open(ctx, (*stateMachine)(n)); err != nil {
		return err
	}
	n.spawn(n.adoptions.run)
	n.spawn(func() { n.replication.run(n.life) })
	n.spawn(n.routes.announce)
	n.spawn(n.rounds.run)
	if n.commonLog != nil {
		n.keeper.start(n.rewriteSessions)
	}
	n.discover()
	return nil
}

// awaitPeers waits while the queue to another node is full.
func (n *clusterNode) awaitPeers(ctx context.Context) error { return n.pause(ctx) }

// announcedSelf returns this node as Discovery announces it, with the addresses that the
// Replicator listens on.
func (n *member) announcedSelf() Node {
	self := n.self
	bound, err := n.c.Self()
	if err != nil {
		return self
	}
	self.Incarnation = bound.Incarnation
	self.Attributes = maps.Clone(bound.Attributes)
	if self.Attributes == nil {
		self.Attributes = make(map[string]string)
	}
	maps.Copy(self.Attributes, n.self.Attributes)
	return self
}

func (n *member) setLive(live []Node) {
	n.mu.Lock()
	clear(n.live)
	for _, node := range live {
		n.live[node.Name] = node
	}
	switch {
	case len(live) > 1:
		n.lonely = time.Time{}
	case n.lonely.IsZero():
		n.lonely = time.Now()
	}
	n.mu.Unlock()
	n.c.SetPeers(live)
}

// serving reports whether this node may accept and acknowledge messages: it has a lease, and the
// cluster knows its subscriptions.
func (n *member) serving() bool { return n.up.Load() && n.announced.Load() && n.c.Serving() }

// isServingSince reports whether this node has had its lease and its state since it read tenure.
func (n *member) isServingSince(tenure uint64) bool {
	return n.serving() && n.tenure.Load() == tenure
}

// awaitServing waits until serving returns true.
func (n *member) awaitServing(ctx context.Context) error {
	for {
		n.mu.Lock()
		changed := n.changed
		n.mu.Unlock()
		if n.serving() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			e := n.redirect("this node has no contact with the majority of its cluster")
			return &Error{
				ReasonCode: e.ReasonCode, Reason: e.Reason,
				Err: errors.Join(ErrNotServing, ctx.Err()),
			}
		case <-n.life.Done():
			return &Error{ReasonCode: packets.ServerShuttingDown, Err: ErrClosed}
		}
	}
}

// awaitServingToPublish is awaitServing for a message that the program publishes. It fails after
// servingPatience, because the program, unlike a client, cannot be sent to another node.
func (n *member) awaitServingToPublish(ctx context.Context) error {
	if n.serving() {
		return nil
	}
	patient, cancel := context.WithTimeout(ctx, servingPatience)
	defer cancel()
	switch err := n.awaitServing(patient); {
	case err == nil || errors.Is(err, ErrClosed):
		return err
	case ctx.Err() != nil:
		return &Error{
			ReasonCode: packets.ServerUnavailable, Reason: reasonNotServing,
			Err: errors.Join(ErrNotServing, ctx.Err()),
		}
	}
	return &Error{
		ReasonCode: packets.ServerUnavailable, Reason: reasonNotServing,
		Err: ErrNotServing,
	}
}

// stir wakes those who wait in awaitServing.
func (n *member) stir() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.changed)
	n.changed = make(chan struct{})
}

// isLeaving reports whether this node leaves the cluster, or has left it.
func (n *member) isLeaving() bool { return n.leaving.Load() || n.life.Err() != nil }

// stop leaves the cluster, after the connections have ended.
func (n *clusterNode) stop(ctx context.Context) error {
	if n.life == nil {
		return nil
	}
	n.beginLeaving()
	n.flushPeers(ctx)
	if n.c.Serving() {
		leaving, cancel := context.WithTimeout(ctx, leaveTimeout)
		n.lastWords.await(leaving) // otherwise the heir publishes the wills again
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

// members returns the other nodes that take part in the cluster, according to the replicated log.
func (n *member) members() []string {
	return slices.DeleteFunc(n.state.Members(), func(name string) bool {
		return name == n.self.Name
	})
}

func (n *member) isMember(node string) bool { return n.state.IsMember(node) }

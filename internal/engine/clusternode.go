package engine

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/series"
	"github.com/shoalmq/shoal/packets"
)

// clusterNode is this broker's part in its cluster. Its files:
//
//	statemachine.go   the effects of the replicated log on this node (internal/fsm has the state),
//	inheritance.go    and those of nodes that join or are lost
//	routes.go         TopicFilters that this node has subscribers for; those of other nodes are in
//	remoteroutes.go
//	forward.go        messages to other nodes, which wait in peerqueue.go
//	receive.go        messages from other nodes, which may have to wait (withoutlease.go)
//	clustershare.go   shared groups with members on several nodes
//	passon.go         messages for a shared group that the members here cannot take (passedhere.go)
//	takeover.go       sessions that move here (moveturns.go, callhome.go, settle.go)
//	handover.go       sessions that move to other nodes
//	gather.go         messages that are on their way while a session moves
//	replication.go    replication of persistent sessions (changes.go, replicationroom.go)
//	unreplicated.go   changes of sessions that the Replicator has not accepted
//	adoption.go       sessions of lost nodes (adopted.go, held.go, had.go, earlier.go,
//	                  strays.go)
//	succession.go     which session stays if one moves here and is inherited at the same time
//	joining.go        what this node does before it serves clients
//	givenup.go        what must not be proposed after the cluster has given this node up
//	reroute.go        messages that were on their way to a lost node (distribution.go)
//	exactlyonce.go    QoS 2 messages published again after a node was lost (internal/dedup)
//	unaccepted.go     sessions that have had a QoS 2 message that another node has not yet accepted
//	orphans.go        wills of lost nodes
//	referral.go       other nodes for clients that this one cannot serve
//	barriers.go       waits for all nodes, and gate.go for operations of this node
//	retainedround.go  waits for messages that other nodes have just retained
//
// Where the nodes share a store:
//
//	commonlog.go      writes to that store (commonsession.go, commonnotes.go)
//	commonmove.go     sessions that move to another node (stalespaces.go)
//	commonload.go     sessions that are read from it after the loss of a node
//	brokenseries.go   the order of messages behind one that was refused (internal/series)
//	coldstart.go      what a new cluster takes over from the store
//	keeper.go         the node that writes retained messages and bans (askkeeper.go)
type clusterNode struct {
	b     *Broker
	c     Cluster
	self  Node
	state *fsm.State
	// commonLog writes to the store that all nodes share; nil if there is none. The keeper and the
	// cold start use it. Sessions are written through the journal.
	commonLog *commonLog
	remote    remoteRoutes
	gate      gate
	// retaining counts retained messages that are not in the replicated log yet.
	retaining gate
	// lastRetained is a number of commands, with which a node has applied all messages that this
	// node has retained, except for those in retaining.
	lastRetained atomic.Uint64
	applied      appliedCommands
	// lastNumber is the greatest number of an entry in a session that has ended; see
	// commonStore.created.
	lastNumber atomic.Uint64
	// moments gives each exchange with a publisher a time that all nodes can compare.
	moments *dedup.Clock

	routes     localRoutes
	barriers   barriers
	rounds     syncRounds
	adoptions  adoptions
	rerouting  rerouting
	keeper     keeper
	unaccepted unaccepted // QoS 2 messages that other nodes have not accepted yet
	refusals   refusals   // of which other nodes may not have heard yet
	broken     series.Broken
	arrivals   arrivals
	handled    handledBatches
	hads       hads
	attempts   recent[uint64]       // that have succeeded; see passing.attempt
	answered   recent[groupMessage] // see noteAnswered
	// lastWords counts wills that are being published, or of which the cluster does not know yet
	// that they were.
	lastWords tally
	// handingOn counts messages of shared groups that are being handed on or passed on, and
	// sessions that wait to hand them on.
	handingOn tally
	moveTurns moveTurns

	memberships memberships

	// up is set while this node is a member of the cluster. It is changed on Apply's goroutine.
	// Commands that are applied before are history, and have no effect on clients.
	up atomic.Bool
	// since is the log index at which this node last joined the cluster. Messages that it routed
	// before that are not sent any more: see isOver.
	since atomic.Uint64
	// tenure changes whenever the node stops serving clients: when it loses its lease, when the
	// cluster removes it, and when its state is replaced.
	tenure atomic.Uint64
	// leased is when the node got its lease, in Unix nanoseconds; the greatest value after it has
	// lost it.
	leased atomic.Int64
	// leaving is set when the node begins to leave the cluster.
	leaving atomic.Bool
	// announced is set when the cluster knows all subscriptions of this node since it has joined.
	announced atomic.Bool
	// SharedRoundRobin positions, by hash of the group
	turns     [256]atomic.Uint64
	congested atomic.Int32 // number of nodes that accept messages too slowly
	signed    atomic.Int64 // Unix nanoseconds; see commonHomes.canWrite
	// referred counts the clients that were sent to other nodes, to distribute them evenly.
	referred atomic.Uint32

	mu         sync.Mutex
	changed    chan struct{} // closed, and replaced, whenever serving may have changed
	peers      map[string]*peerQueue
	live       map[string]Node           // the nodes that discovery sees
	lonely     time.Time                 // since when discovery sees no other node; zero otherwise
	wills      map[willKey]*will         // adopted, delayed, or done; see willDone
	willPauses map[willKey]chan struct{} // see publishAgain
	passing    map[string][]passing      // by shared group
	givings    map[uint64]*giving        // by passing.attempt
	lapsed     *time.Timer               // runs while there is no lease; see lapse

	life   context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func newClusterNode(b *Broker, c Cluster) *clusterNode {
	n := &clusterNode{
		b: b, c: c, changed: make(chan struct{}), peers: make(map[string]*peerQueue),
		live: make(map[string]Node), wills: make(map[willKey]*will),
		passing: make(map[string][]passing), givings: make(map[uint64]*giving),
		willPauses: make(map[willKey]chan struct{}),
	}

	n.self, _ = c.Self() // New has checked it
	n.self.Attributes = maps.Clone(n.self.Attributes)
	if n.self.Attributes == nil {
		n.self.Attributes = make(map[string]string)
	}
	n.self.Attributes[AttributeRun] = strconv.FormatUint(rand.Uint64(), 36)
	n.self.Attributes[AttributeSessions] = SessionsInLog
	if b.cfg.Storage != nil {
		n.self.Attributes[AttributeSessions] = SessionsInStore
	}
	n.remote.reset()
	n.state = fsm.New((*follower)(n))
	n.moments = dedup.NewClock(n.state.Applied)
	n.applied.count = n.state.Applied
	n.routes.init(n)
	n.barriers.init(n)
	n.rounds.init(n)
	n.adoptions.init(n)
	n.rerouting.n = n
	n.keeper.init(n)
	n.hads.n = n
	n.gate.init()
	n.retaining.init()
	return n
}

func (n *clusterNode) start(ctx context.Context) error {
	n.life, n.cancel = context.WithCancel(context.Background())
	if err := n.c.Start(ctx, n.self, (*stateMachine)(n)); err != nil {
		n.cancel()
		return err
	}
	n.wg.Go(n.adoptions.run)
	n.wg.Go(func() { n.b.journal.replication.run(n.life) })
	n.wg.Go(n.routes.announce)
	n.wg.Go(n.barriers.run)
	n.wg.Go(n.rounds.run)
	if n.commonLog != nil {
		n.wg.Go(n.keeper.run)
		n.wg.Go(n.keeper.runWaits)
		n.wg.Go(n.watchStore)
	}
	self := n.announcedSelf()
	n.wg.Go(func() {
		if err := n.c.Run(n.life, self, n.setLive); err != nil && n.life.Err() == nil {
			n.b.log.Error("discovery of nodes ended", "node", n.self.Name, "error", err)
		}
	})
	return nil
}

// announcedSelf returns this node as Discovery announces it, with the addresses that the
// Replicator listens on.
func (n *clusterNode) announcedSelf() Node {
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

func (n *clusterNode) setLive(live []Node) {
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
func (n *clusterNode) serving() bool { return n.up.Load() && n.announced.Load() && n.c.Serving() }

// isServingSince reports whether this node has had its lease and its state since it read tenure.
func (n *clusterNode) isServingSince(tenure uint64) bool {
	return n.serving() && n.tenure.Load() == tenure
}

// awaitServing waits until serving returns true.
func (n *clusterNode) awaitServing(ctx context.Context) error {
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
			k := n.goElsewhere("this node has no contact with the majority of its cluster")
			return &Error{
				ReasonCode: k.code, Reason: k.reason,
				Err: errors.Join(ErrNotServing, ctx.Err()),
			}
		case <-n.life.Done():
			return &Error{ReasonCode: packets.ServerShuttingDown, Err: ErrClosed}
		}
	}
}

// awaitServingToPublish is awaitServing for a message that the program publishes. It fails after
// servingPatience, because the program, unlike a client, cannot be sent to another node.
func (n *clusterNode) awaitServingToPublish(ctx context.Context) error {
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
func (n *clusterNode) stir() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.changed)
	n.changed = make(chan struct{})
}

// isLeaving reports whether this node leaves the cluster, or has left it.
func (n *clusterNode) isLeaving() bool { return n.leaving.Load() || n.life.Err() != nil }

// stop leaves the cluster, after the connections have ended.
func (n *clusterNode) stop(ctx context.Context) error {
	if n.life == nil {
		return nil
	}
	n.leaving.Store(true)
	n.flushPeers(ctx)
	if n.c.Serving() {
		leaving, cancel := context.WithTimeout(ctx, leaveTimeout)
		n.lastWords.await(leaving) // otherwise the heir publishes the wills again
		cancel()
	}
	close(n.adoptions.end) // this node accepts nothing more from the others
	// Otherwise they might give messages that this node has accepted to further members of groups.
	n.b.flushJournal(ctx)
	n.announced.Store(false)
	err := n.c.Close()
	n.cancel()
	n.lapse(true)
	n.wg.Wait()
	n.mu.Lock()
	for _, w := range n.wills {
		w.stop()
	}
	n.mu.Unlock()
	return err
}

// members returns the other nodes that take part in the cluster, according to the replicated log.
func (n *clusterNode) members() []string {
	return slices.DeleteFunc(n.state.Members(), func(name string) bool {
		return name == n.self.Name
	})
}

func (n *clusterNode) isMember(node string) bool { return n.state.IsMember(node) }

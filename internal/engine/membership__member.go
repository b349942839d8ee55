package engine

import (
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
)

// member is this node's membership in its cluster: whether it is a member, whether it holds a
// lease, and how far it has applied the changes of the other members. It answers questions and
// does not act on sessions. All methods may be called concurrently.
type member struct {
	replicator Replicator
	self       Node
	state      *fsm.State
	log        *slog.Logger
	// leaseExpired is called when this node has had no lease for leaseWait.
	leaseExpired func()

	// routing counts the messages that are being routed.
	routing inFlight
	// clock gives each exchange with a publisher a time that all nodes can compare.
	clock           *dedup.Clock
	appliedCommands watchedCount
	barriers        *batcher[func(error)]

	terms terms
	// up is set while this node is a member of the cluster. It is changed on Apply's goroutine.
	// Commands that are applied before are history, and have no effect on clients.
	up atomic.Bool
	// joinedAt is the log index at which this node last joined the cluster. Messages that it routed
	// before that are not sent any more.
	joinedAt atomic.Uint64
	// appliedAt is the last step that this node has applied. begun is the step that is being applied,
	// or was applied last: a message that was sent before it was routed without it.
	appliedAt, begunAt atomic.Uint64
	// epoch changes whenever the node stops serving clients: when it loses its lease, when the
	// cluster removes it, and when its state is replaced.
	epoch atomic.Uint64
	// leasedAt is when the node got its lease, in Unix nanoseconds; the greatest value after it has
	// lost it.
	leasedAt atomic.Int64
	// announced is set when the cluster knows all subscriptions of this node since it has joined.
	announced atomic.Bool
	// leaving is set when the node begins to leave the cluster. end is closed later, when it
	// accepts nothing more from other nodes.
	leaving atomic.Bool
	end     chan struct{}
	// redirected counts the clients that were sent to other nodes, to distribute them evenly.
	redirected atomic.Uint32

	mu         sync.Mutex
	changed    chan struct{}   // closed, and replaced, whenever serving may have changed
	live       map[string]Node // the nodes that discovery sees
	aloneSince time.Time       // since when discovery sees no other node; zero otherwise
	leaseTimer *time.Timer     // runs while there is no lease; see lapse

	context context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// options has the arguments of newMember.
type options struct {
	cluster     Replicator
	state       *fsm.State
	logger      *slog.Logger
	sharedStore bool // the nodes keep their sessions in a store that all of them share
	// leaseExpired is called, on a goroutine of its own, when this node has had no lease for
	// leaseWait.
	leaseExpired func()
}

// newMember returns the membership of a node that has not joined its cluster yet.
func newMember(cfg options) *member {
	n := &member{
		replicator: cfg.cluster, state: cfg.state, log: cfg.logger, leaseExpired: cfg.leaseExpired,
		clock: dedup.NewClock(cfg.state.Applied), barriers: newBatcher[func(error)](),
		end: make(chan struct{}), changed: make(chan struct{}), live: make(map[string]Node),
	}
	n.self, _ = n.replicator.Self() // package shoal has checked it
	n.self.Attributes = maps.Clone(n.self.Attributes)
	if n.self.Attributes == nil {
		n.self.Attributes = make(map[string]string)
	}
	n.self.Attributes[AttributeRun] = strconv.FormatUint(rand.Uint64(), 36)
	n.self.Attributes[AttributeSessions] = SessionsInLog
	if cfg.sharedStore {
		n.self.Attributes[AttributeSessions] = SessionsInStore
	}
	n.appliedCommands.follow(n.state.Applied)
	n.routing.init()
	return n
}

// name returns the name of this node.
func (n *member) name() string { return n.self.Name }

// open starts the Replicator, which applies the log to sm from now on.
func (n *member) open(ctx context.Context, sm StateMachine) error {
	n.context, n.cancel = context.WithCancel(context.Background())
	if err := n.replicator.Start(ctx, n.self, sm); err != nil {
		n.cancel()
		return err
	}
	n.spawn(n.runBarriers)
	return nil
}

// discover announces this node, and begins to look for the others.
func (n *member) discover() {
	self := n.announcedSelf()
	n.spawn(func() {
		if err := n.replicator.Run(n.context, self, n.setLive); err != nil && n.context.Err() == nil {
			n.log.Error("discovery of nodes ended", "node", n.self.Name, "error", err)
		}
	})
}

// announcedSelf returns this node as Discovery announces it, with the addresses that the
// Replicator listens on.
func (n *member) announcedSelf() Node {
	self := n.self
	bound, err := n.replicator.Self()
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
		n.aloneSince = time.Time{}
	case n.aloneSince.IsZero():
		n.aloneSince = time.Now()
	}
	n.mu.Unlock()
	n.replicator.SetPeers(live)
}

// spawn runs fn on a goroutine that shutDown waits for. fn must return when the node's context
// ends.
func (n *member) spawn(fn func()) { n.wg.Go(fn) }

// sleep pauses, and reports whether the node still runs.
func (n *member) sleep(d time.Duration) bool { return sleep(n.context, d) }

// yield transfers the leadership of the cluster to another node.
func (n *member) yield(ctx context.Context) {
	y, ok := n.replicator.(Yielder)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := y.Yield(ctx); err != nil {
		n.log.Debug("leadership is not given up", "node", n.self.Name, "error", err)
	}
}

// beginLeaving is the first step of leaving the cluster.
func (n *member) beginLeaving() { n.leaving.Store(true) }

// hasBegunLeaving reports whether beginLeaving was called.
func (n *member) hasBegunLeaving() bool { return n.leaving.Load() }

// isLeaving reports whether this node leaves the cluster, or has left it.
func (n *member) isLeaving() bool { return n.leaving.Load() || n.context.Err() != nil }

// stopReceiving is the second step: this node accepts nothing more from the others.
func (n *member) stopReceiving() { close(n.end) }

// stoppedReceiving returns a channel that stopReceiving closes.
func (n *member) stoppedReceiving() <-chan struct{} { return n.end }

// shutDown is the last step. It closes the Replicator, and waits for the node's goroutines.
func (n *member) shutDown() error {
	n.announced.Store(false)
	err := n.replicator.Close()
	n.cancel()
	n.watchLease(true)
	n.wg.Wait()
	return err
}

// leaveTimeout bounds how long a node that stops waits for the others to have its sessions.
const leaveTimeout = 5 * time.Second

// otherMembers returns the other nodes that take part in the cluster, according to the replicated log.
func (n *member) otherMembers() []string {
	return slices.DeleteFunc(n.state.Members(), func(name string) bool {
		return name == n.self.Name
	})
}

func (n *member) isMember(node string) bool { return n.state.IsMember(node) }

// isSelf reports whether node is the present process. The log may also have earlier runs of this
// node.
func (n *member) isSelf(node Node) bool {
	return node.Name == n.self.Name &&
		node.Attributes[AttributeRun] == n.self.Attributes[AttributeRun]
}

// isSuperseded reports whether there is a later claim of the ClientID.
func (n *member) isSuperseded(id string, epoch uint64) bool {
	o := n.state.Owner(id)
	return o == nil || o.Epoch != epoch
}

// failoverIndex returns the log index at which the session's home inherited it from a lost node, 0
// if it did not.
func (n *member) failoverIndex(id string) uint64 {
	if o := n.state.Owner(id); o != nil {
		return o.Since
	}
	return 0
}

// generation returns the number of the cluster from the replicated state.
func (n *member) generation() uint64 {
	return fsm.GenerationOf(n.state.Epoch())
}

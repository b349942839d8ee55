package engine

import (
	"context"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// member is this node's membership in its cluster: whether it is a member, whether it holds a
// lease, and how far it has applied the changes of the other members. It answers questions and
// does not act on sessions. All methods may be called concurrently.
type member struct {
	c     Cluster
	self  Node
	state *fsm.State
	log   *slog.Logger
	// leaseExpired is called when this node has had no lease for servingPatience.
	leaseExpired func()

	// gate counts the messages that are being routed.
	gate gate
	// moments gives each exchange with a publisher a time that all nodes can compare.
	moments  *dedup.Clock
	applied  appliedCommands
	barriers *batcher[func(error)]

	memberships memberships
	// up is set while this node is a member of the cluster. It is changed on Apply's goroutine.
	// Commands that are applied before are history, and have no effect on clients.
	up atomic.Bool
	// since is the log index at which this node last joined the cluster. Messages that it routed
	// before that are not sent any more.
	since atomic.Uint64
	// taken is the last step that this node has applied. begun is the step that is being applied,
	// or was applied last: a message that was sent before it was routed without it.
	taken, begun atomic.Uint64
	// tenure changes whenever the node stops serving clients: when it loses its lease, when the
	// cluster removes it, and when its state is replaced.
	tenure atomic.Uint64
	// leased is when the node got its lease, in Unix nanoseconds; the greatest value after it has
	// lost it.
	leased atomic.Int64
	// announced is set when the cluster knows all subscriptions of this node since it has joined.
	announced atomic.Bool
	// leaving is set when the node begins to leave the cluster. end is closed later, when it
	// accepts nothing more from other nodes.
	leaving atomic.Bool
	end     chan struct{}
	// referred counts the clients that were sent to other nodes, to distribute them evenly.
	referred atomic.Uint32

	mu      sync.Mutex
	changed chan struct{}   // closed, and replaced, whenever serving may have changed
	live    map[string]Node // the nodes that discovery sees
	lonely  time.Time       // since when discovery sees no other node; zero otherwise
	lapsed  *time.Timer     // runs while there is no lease; see lapse

	life   context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// memberConfig has the arguments of newMember.
type memberConfig struct {
	cluster     Cluster
	state       *fsm.State
	logger      *slog.Logger
	sharedStore bool // the nodes keep their sessions in a store that all of them share
	// leaseExpired is called, on a goroutine of its own, when this node has had no lease for
	// servingPatience.
	leaseExpired func()
}

// newMember returns the membership of a node that has not joined its cluster yet.
func newMember(cfg memberConfig) *member {
	n := &member{
		c: cfg.cluster, state: cfg.state, log: cfg.logger, leaseExpired: cfg.leaseExpired,
		moments: dedup.NewClock(cfg.state.Applied), barriers: newBatcher[func(error)](),
		end: make(chan struct{}), changed: make(chan struct{}), live: make(map[string]Node),
	}
	n.self, _ = n.c.Self() // package shoal has checked it
	n.self.Attributes = maps.Clone(n.self.Attributes)
	if n.self.Attributes == nil {
		n.self.Attributes = make(map[string]string)
	}
	n.self.Attributes[AttributeRun] = strconv.FormatUint(rand.Uint64(), 36)
	n.self.Attributes[AttributeSessions] = SessionsInLog
	if cfg.sharedStore {
		n.self.Attributes[AttributeSessions] = SessionsInStore
	}
	n.applied.follow(n.state.Applied)
	n.gate.init()
	return n
}

// name returns the name of this node.
func (n *member) name() string { return n.self.Name }

// open starts the Replicator, which applies the log to sm from now on.
func (n *member) open(ctx context.Context, sm StateMachine) error {
	n.life, n.cancel = context.WithCancel(context.Background())
	if err := n.c.Start(ctx, n.self, sm); err != nil {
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
		if err := n.c.Run(n.life, self, n.setLive); err != nil && n.life.Err() == nil {
			n.log.Error("discovery of nodes ended", "node", n.self.Name, "error", err)
		}
	})
}

// spawn runs fn on a goroutine that shutDown waits for. fn must return when the node's context
// ends.
func (n *member) spawn(fn func()) { n.wg.Go(fn) }

// beginLeaving is the first step of leaving the cluster.
func (n *member) beginLeaving() { n.leaving.Store(true) }

// hasBegunLeaving reports whether beginLeaving was called.
func (n *member) hasBegunLeaving() bool { return n.leaving.Load() }

// stopReceiving is the second step: this node accepts nothing more from the others.
func (n *member) stopReceiving() { close(n.end) }

// stoppedReceiving returns a channel that stopReceiving closes.
func (n *member) stoppedReceiving() <-chan struct{} { return n.end }

// shutDown is the last step. It closes the Replicator, and waits for the node's goroutines.
func (n *member) shutDown() error {
	n.announced.Store(false)
	err := n.c.Close()
	n.cancel()
	n.lapse(true)
	n.wg.Wait()
	return err
}

// joined records that this node has become a member at a log index. It serves clients only after
// routesAnnounced.
func (n *member) joined(index uint64) {
	n.since.Store(index)
	n.announced.Store(false)
	n.up.Store(true)
}

// routesAnnounced records that the cluster knows all subscriptions of this node. The caller calls
// stir afterwards.
func (n *member) routesAnnounced() { n.announced.Store(true) }

// isUp reports whether this node is a member of the cluster.
func (n *member) isUp() bool { return n.up.Load() }

// joinIndex returns the log index at which this node last joined the cluster.
func (n *member) joinIndex() uint64 { return n.since.Load() }

// forgetJoinIndex makes all messages that this node has routed so far count as routed before it
// joined.
func (n *member) forgetJoinIndex() { n.since.Store(math.MaxUint64) }

// appliedStep returns the log index of the last change of the members that this node has applied.
func (n *member) appliedStep() uint64 { return n.taken.Load() }

// begunStep is appliedStep, but includes a change that is being applied.
func (n *member) begunStep() uint64 { return n.begun.Load() }

// beginStep records that this node begins to apply a change of the members.
func (n *member) beginStep(index uint64) { n.begun.Store(index) }

// endStep records that this node has applied a change of the members.
func (n *member) endStep(index uint64) {
	n.begun.Store(index)
	n.taken.Store(index)
}

// leaseEpoch returns a number that changes whenever this node stops serving clients.
func (n *member) leaseEpoch() uint64 { return n.tenure.Load() }

// leaseChanged records that the lease of this node has begun or ended.
func (n *member) leaseChanged(held bool) {
	if held {
		n.leased.Store(time.Now().UnixNano())
	} else {
		n.leased.Store(math.MaxInt64)
		n.tenure.Add(1)
	}
	n.lapse(held)
	n.stir()
}

// evicted records that the cluster has removed this node, and ends its present term.
func (n *member) evicted() {
	n.up.Store(false)
	n.tenure.Add(1)
	n.memberships.end()
	n.stir()
}

// term returns how often the cluster has evicted this node. Each session belongs to one term.
func (n *member) term() uint64 { return n.memberships.present.Load() }

// withinTerm calls propose, and keeps the present term from ending until it returns. propose must
// not block, nor call withinTerm.
func (n *member) withinTerm(propose func()) {
	n.memberships.proposing.RLock()
	defer n.memberships.proposing.RUnlock()
	propose()
}

// afterBarrier calls fn, on another goroutine, when every node that serves clients has applied
// everything that this node had applied before the call.
func (n *member) afterBarrier(fn func(error)) { n.barriers.add(fn) }

// runBarriers runs one barrier for all callers of afterBarrier that wait at the same time.
func (n *member) runBarriers() {
	for n.barriers.wait(n.life) {
		waiting := n.barriers.take()
		if len(waiting) == 0 {
			continue
		}
		err := n.c.Barrier(n.life)
		for _, fn := range waiting {
			fn(err)
		}
	}
	for _, fn := range n.barriers.take() {
		fn(ErrClosed)
	}
}

// redirect returns the error for a client that this node cannot serve, with a Server Reference if
// there is another node.
func (n *member) redirect(reason string) *Error {
	e := &Error{ReasonCode: packets.ServerUnavailable, Reason: reason}
	if e.ServerReference = n.serverReference(); e.ServerReference != "" {
		e.ReasonCode = packets.UseAnotherServer
	}
	return e
}

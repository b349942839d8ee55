package membership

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
	"github.com/shoalmq/shoal/internal/syncx"
)

// Member is this node's membership in its cluster: whether it is a member, whether it holds a
// lease, and how far it has applied the changes of the other members. It answers questions and
// does not act on sessions. All methods may be called concurrently.
type Member struct {
	replicator Replicator
	self       Node
	state      *fsm.State
	log        *slog.Logger
	// leaseExpired is called when this node has had no lease for LeaseWait.
	leaseExpired func()

	// routing counts the messages that are being routed.
	routing syncx.InFlight
	// clock gives each exchange with a publisher a time that all nodes can compare.
	clock           *dedup.Clock
	appliedCommands syncx.WatchedCount
	barriers        *syncx.Batcher[func(error)]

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

// Replicator returns the replicated log and the links to the other nodes.
func (n *Member) Replicator() Replicator { return n.replicator }

// State returns the replicated state.
func (n *Member) State() *fsm.State { return n.state }

// Log returns the logger.
func (n *Member) Log() *slog.Logger { return n.log }

// Routing returns the tracker of the messages that are being routed on this node.
func (n *Member) Routing() *syncx.InFlight { return &n.routing }

// Clock returns the logical clock, whose times all nodes can compare.
func (n *Member) Clock() *dedup.Clock { return n.clock }

// AppliedCommands returns the number of applied commands, which can be waited for.
func (n *Member) AppliedCommands() *syncx.WatchedCount { return &n.appliedCommands }

// Context returns a context that ends when the node has stopped. It is nil before Open.
func (n *Member) Context() context.Context { return n.context }

// Options has the arguments of NewMember.
type Options struct {
	Cluster     Replicator
	State       *fsm.State
	Logger      *slog.Logger
	SharedStore bool // the nodes keep their sessions in a store that all of them share
	// LeaseExpired is called, on a goroutine of its own, when this node has had no lease for
	// LeaseWait.
	LeaseExpired func()
}

// NewMember returns the membership of a node that has not joined its cluster yet.
func NewMember(cfg Options) *Member {
	n := &Member{
		replicator: cfg.Cluster, state: cfg.State, log: cfg.Logger, leaseExpired: cfg.LeaseExpired,
		clock: dedup.NewClock(cfg.State.Applied), barriers: syncx.NewBatcher[func(error)](),
		end: make(chan struct{}), changed: make(chan struct{}), live: make(map[string]Node),
	}
	n.self, _ = n.replicator.Self() // package shoal has checked it
	n.self.Attributes = maps.Clone(n.self.Attributes)
	if n.self.Attributes == nil {
		n.self.Attributes = make(map[string]string)
	}
	n.self.Attributes[AttributeRun] = strconv.FormatUint(rand.Uint64(), 36)
	n.self.Attributes[AttributeSessions] = SessionsInLog
	if cfg.SharedStore {
		n.self.Attributes[AttributeSessions] = SessionsInStore
	}
	n.appliedCommands.Follow(n.state.Applied)
	n.routing.Init()
	return n
}

// Name returns the name of this node.
func (n *Member) Name() string { return n.self.Name }

// Open starts the Replicator, which applies the log to sm from now on.
func (n *Member) Open(ctx context.Context, sm StateMachine) error {
	n.context, n.cancel = context.WithCancel(context.Background())
	if err := n.replicator.Start(ctx, n.self, sm); err != nil {
		n.cancel()
		return err
	}
	n.Spawn(n.runBarriers)
	return nil
}

// Discover announces this node, and begins to look for the others.
func (n *Member) Discover() {
	self := n.announcedSelf()
	n.Spawn(func() {
		if err := n.replicator.Run(n.context, self, n.setLive); err != nil && n.context.Err() == nil {
			n.log.Error("discovery of nodes ended", "node", n.self.Name, "error", err)
		}
	})
}

// announcedSelf returns this node as Discovery announces it, with the addresses that the
// Replicator listens on.
func (n *Member) announcedSelf() Node {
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

func (n *Member) setLive(live []Node) {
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

// Spawn runs fn on a goroutine that ShutDown waits for. fn must return when the node's context
// ends.
func (n *Member) Spawn(fn func()) { n.wg.Go(fn) }

// Sleep pauses, and reports whether the node still runs.
func (n *Member) Sleep(d time.Duration) bool { return syncx.Sleep(n.context, d) }

// Yield transfers the leadership of the cluster to another node.
func (n *Member) Yield(ctx context.Context) {
	y, ok := n.replicator.(Yielder)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, LeaveTimeout)
	defer cancel()
	if err := y.Yield(ctx); err != nil {
		n.log.Debug("leadership is not given up", "node", n.self.Name, "error", err)
	}
}

// BeginLeaving is the first step of leaving the cluster.
func (n *Member) BeginLeaving() { n.leaving.Store(true) }

// HasBegunLeaving reports whether BeginLeaving was called.
func (n *Member) HasBegunLeaving() bool { return n.leaving.Load() }

// IsLeaving reports whether this node leaves the cluster, or has left it.
func (n *Member) IsLeaving() bool { return n.leaving.Load() || n.context.Err() != nil }

// StopReceiving is the second step: this node accepts nothing more from the others.
func (n *Member) StopReceiving() { close(n.end) }

// StoppedReceiving returns a channel that StopReceiving closes.
func (n *Member) StoppedReceiving() <-chan struct{} { return n.end }

// ShutDown is the last step. It closes the Replicator, and waits for the node's goroutines.
func (n *Member) ShutDown() error {
	n.announced.Store(false)
	err := n.replicator.Close()
	n.cancel()
	n.watchLease(true)
	n.wg.Wait()
	return err
}

// LeaveTimeout bounds how long a node that stops waits for the others to have its sessions.
const LeaveTimeout = 5 * time.Second

// OtherMembers returns the other nodes that take part in the cluster, according to the replicated log.
func (n *Member) OtherMembers() []string {
	return slices.DeleteFunc(n.state.Members(), func(name string) bool {
		return name == n.self.Name
	})
}

func (n *Member) IsMember(node string) bool { return n.state.IsMember(node) }

// IsSelf reports whether node is the present process. The log may also have earlier runs of this
// node.
func (n *Member) IsSelf(node Node) bool {
	return node.Name == n.self.Name &&
		node.Attributes[AttributeRun] == n.self.Attributes[AttributeRun]
}

// IsSuperseded reports whether there is a later claim of the ClientID.
func (n *Member) IsSuperseded(id string, epoch uint64) bool {
	o := n.state.Placement(id)
	return o == nil || o.Epoch != epoch
}

// FailoverIndex returns the log index at which the session's home inherited it from a lost node, 0
// if it did not.
func (n *Member) FailoverIndex(id string) uint64 {
	if o := n.state.Placement(id); o != nil {
		return o.FailoverIndex
	}
	return 0
}

// Generation returns the number of the cluster from the replicated state.
func (n *Member) Generation() uint64 {
	return fsm.GenerationOf(n.state.Epoch())
}

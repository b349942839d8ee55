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

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// Member is this node's membership in its cluster: whether it is a member, whether it holds a
// lease, and how far it has applied the changes of the other members. It answers questions and
// does not act on sessions. All methods may be called concurrently.
type Member struct {
	replicator Replicator
	self       Node
	witness    bool
	state      *fsm.State
	log        *slog.Logger
	// leaseExpired is called when this node has received no lease for LeaseWait.
	leaseExpired func()

	// routing counts the messages that are being routed.
	routing syncx.InFlight
	// clock gives each exchange with a publisher a time that all nodes can compare.
	clock           *dedup.Clock
	appliedCommands syncx.WatchedCount
	barriers        *syncx.Batcher[func(error)]

	terms    terms
	handlers sync.Map // Handler by the name of its request
	// up is set while this node is a member of the cluster. It is changed on Apply's goroutine.
	// Commands that are applied before are history, and have no effect on clients.
	up atomic.Bool
	// joinedAt is the log index at which this node last joined the cluster. Messages that it routed
	// before that are not sent any more.
	joinedAt atomic.Uint64
	// appliedAt is the membership index that this node has applied. begunAt is the one that is
	// being applied, or was applied last: a message that was sent before it was routed without it.
	appliedAt, begunAt atomic.Uint64
	// epoch changes whenever the node stops serving clients: when it loses its lease, when the
	// cluster evicts it, and when its state is replaced.
	epoch atomic.Uint64
	// leasedAt is when the node got its lease, in Unix nanoseconds; the greatest value after it has
	// lost it.
	leasedAt atomic.Int64
	// announced is set when the cluster knows all subscriptions of this node since it has joined.
	announced atomic.Bool
	// leaving is set when the node starts to leave the cluster. end is closed later, when it
	// accepts nothing more from other nodes.
	leaving       atomic.Bool
	end           chan struct{}
	haltedBecause atomic.Pointer[string]         // see Halt
	waitsBecause  atomic.Pointer[string]         // see SetWaitReason
	storeLeaseEnd atomic.Pointer[clock.Deadline] // see SetStoreLease
	firstIndex    atomic.Uint64                  // see FirstIndex
	// redirected counts the clients that were sent to other nodes, to distribute them evenly.
	redirected atomic.Uint32

	mu         sync.Mutex
	changed    chan struct{}   // closed, and replaced, whenever serving may have changed
	live       map[string]Node // the nodes that discovery sees
	referred   map[string]Node // these, and the members that it saw earlier
	aloneSince time.Time       // since when discovery sees no other node; zero otherwise
	leaseTimer *time.Timer     // runs while there is no lease; see watchLease

	context context.Context
	cancel  context.CancelFunc
	spawned syncx.PendingCount // unlike a WaitGroup, it may grow from zero while ShutDown waits
}

// Replicator returns the replicated log and the links to the other nodes.
func (m *Member) Replicator() Replicator { return m.replicator }

// State returns the replicated state.
func (m *Member) State() *fsm.State { return m.state }

// Log returns the logger.
func (m *Member) Log() *slog.Logger { return m.log }

// Routing returns the tracker of the messages that are being routed on this node.
func (m *Member) Routing() *syncx.InFlight { return &m.routing }

// Clock returns the logical clock, whose times all nodes can compare.
func (m *Member) Clock() *dedup.Clock { return m.clock }

// AppliedCommands returns the number of applied commands, which can be waited for.
func (m *Member) AppliedCommands() *syncx.WatchedCount { return &m.appliedCommands }

// Context returns a context that ends when the node has stopped. It is nil before Open.
func (m *Member) Context() context.Context { return m.context }

// Options has the arguments of NewMember.
type Options struct {
	Cluster     Replicator
	State       *fsm.State
	Logger      *slog.Logger
	SharedStore bool // the nodes keep their sessions in a store that all of them share
	// LeaseExpired is called, on a goroutine of its own, when this node has received no lease for
	// LeaseWait.
	LeaseExpired func()
}

// NewMember returns the membership of a node that has not joined its cluster yet.
func NewMember(cfg Options) *Member {
	m := &Member{
		replicator: cfg.Cluster, state: cfg.State, log: cfg.Logger, leaseExpired: cfg.LeaseExpired,
		clock: dedup.NewClock(cfg.State.Applied), barriers: syncx.NewBatcher[func(error)](),
		end: make(chan struct{}), changed: make(chan struct{}), live: make(map[string]Node),
		referred: make(map[string]Node),
	}
	m.self, _ = m.replicator.Self() // package shoal has checked it
	m.self.Attributes = maps.Clone(m.self.Attributes)
	if m.self.Attributes == nil {
		m.self.Attributes = make(map[string]string)
	}
	m.self.Attributes[AttributeRun] = strconv.FormatUint(rand.Uint64(), 36)
	m.witness = m.self.IsWitness()
	switch {
	case m.witness:
	case cfg.SharedStore:
		m.self.Attributes[AttributeSessions] = SessionsInStore
	default:
		m.self.Attributes[AttributeSessions] = SessionsInLog
	}
	m.appliedCommands.Follow(m.state.Applied)
	m.routing.Init()
	return m
}

// Name returns the name of this node.
func (m *Member) Name() string { return m.self.Name }

// Open starts the Replicator, which applies the log to sm from now on.
func (m *Member) Open(ctx context.Context, sm StateMachine) error {
	m.context, m.cancel = context.WithCancel(context.Background())
	if err := m.replicator.Start(ctx, m.self, sm); err != nil {
		m.cancel()
		return err
	}
	m.Spawn(m.runBarriers)
	return nil
}

// Discover announces this node, and starts to look for the others.
func (m *Member) Discover() {
	self := m.announcedSelf()
	m.Spawn(func() {
		if err := m.replicator.Run(m.context, self, m.setLive); err != nil &&
			m.context.Err() == nil {
			m.log.Error("discovery of nodes ended", "node", m.self.Name, "error", err)
		}
	})
}

// announcedSelf returns this node as Discovery announces it, with the addresses that the
// Replicator listens on.
func (m *Member) announcedSelf() Node {
	self := m.self
	bound, err := m.replicator.Self()
	if err != nil {
		return self
	}
	self.Incarnation = bound.Incarnation
	self.Attributes = maps.Clone(bound.Attributes)
	if self.Attributes == nil {
		self.Attributes = make(map[string]string)
	}
	maps.Copy(self.Attributes, m.self.Attributes)
	return self
}

func (m *Member) setLive(live []Node) {
	members := m.state.References()
	m.mu.Lock()
	clear(m.live)
	maps.DeleteFunc(m.referred, func(name string, _ Node) bool { return members[name] == "" })
	for _, node := range live {
		m.live[node.Name] = node
		m.referred[node.Name] = node
	}
	switch {
	case len(live) > 1:
		m.aloneSince = time.Time{}
	case m.aloneSince.IsZero():
		m.aloneSince = time.Now()
	}
	m.mu.Unlock()
	m.replicator.SetPeers(live)
}

// Spawn runs fn on a goroutine that ShutDown waits for. fn must return when the node's context
// ends.
func (m *Member) Spawn(fn func()) {
	m.spawned.Add()
	go func() {
		defer m.spawned.Done()
		fn()
	}()
}

// Sleep waits for d. It returns false if the node has stopped.
func (m *Member) Sleep(d time.Duration) bool { return syncx.Sleep(m.context, d) }

// Yield transfers the leadership of the cluster to another node.
func (m *Member) Yield(ctx context.Context) {
	y, ok := m.replicator.(Yielder)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, LeaveTimeout)
	defer cancel()
	if err := y.Yield(ctx); err != nil {
		m.log.Debug("leadership is not transferred", "node", m.self.Name, "error", err)
	}
}

// BeginLeaving is the first step of leaving the cluster.
func (m *Member) BeginLeaving() { m.leaving.Store(true) }

// HasBegunLeaving reports whether BeginLeaving was called.
func (m *Member) HasBegunLeaving() bool { return m.leaving.Load() }

// IsLeaving reports whether this node leaves the cluster, or has left it.
func (m *Member) IsLeaving() bool { return m.leaving.Load() || m.context.Err() != nil }

// StopReceiving is the second step: this node accepts nothing more from the others.
func (m *Member) StopReceiving() { close(m.end) }

// StoppedReceiving returns a channel that StopReceiving closes.
func (m *Member) StoppedReceiving() <-chan struct{} { return m.end }

// ShutDown is the last step. It closes the Replicator, and waits for the node's goroutines.
func (m *Member) ShutDown() error {
	m.announced.Store(false)
	err := m.replicator.Close()
	m.cancel()
	m.watchLease(true)
	m.spawned.Await(context.Background())
	return err
}

// LeaveTimeout bounds how long a node that stops waits for the others to have its sessions.
const LeaveTimeout = 5 * time.Second

// OtherMembers returns the other nodes that are members of the cluster, according to the replicated
// log.
func (m *Member) OtherMembers() []string {
	return slices.DeleteFunc(m.state.Members(), func(name string) bool {
		return name == m.self.Name
	})
}

// IsMember reports whether a node is a member of the cluster, according to the replicated log.
func (m *Member) IsMember(node string) bool { return m.state.IsMember(node) }

// IsSelf reports whether node is the present process. The log may also have earlier runs of this
// node.
func (m *Member) IsSelf(node Node) bool {
	return node.Name == m.self.Name &&
		node.Attributes[AttributeRun] == m.self.Attributes[AttributeRun]
}

// IsSuperseded reports whether there is a later claim of the ClientID.
func (m *Member) IsSuperseded(id string, epoch uint64) bool {
	o := m.state.Placement(id)
	return o == nil || o.Epoch != epoch
}

// FailoverIndex returns the membership index at which the session's owner got it from a failed
// node, 0 if it did not.
func (m *Member) FailoverIndex(id string) uint64 {
	if o := m.state.Placement(id); o != nil {
		return o.FailoverIndex
	}
	return 0
}

// Generation returns the number of the cluster from the replicated state.
func (m *Member) Generation() uint64 {
	return fsm.GenerationOf(m.state.Epoch())
}

// HasStoppedReceiving reports whether StoppedReceiving is closed.
func (m *Member) HasStoppedReceiving() bool { return syncx.IsClosed(m.StoppedReceiving()) }

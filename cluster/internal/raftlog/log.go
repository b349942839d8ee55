package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/cluster/internal/wal"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// These are the attributes of a node that the others need: the addresses of its raft and of its
// links, and the format levels that it supports.
const (
	AttributeRaft   = transport.AttributeRaft
	AttributePeer   = transport.AttributePeer
	AttributeLevels = clusterapi.AttributeLevels
)

// Peers connects a Log to the other nodes.
type Peers interface {
	// Control sends a request to the Log of another node; see Log.Control.
	Control(ctx context.Context, node string, request []byte) ([]byte, error)
	// NodeUp and NodeDown are called on Apply's goroutine before the state machine is told.
	NodeUp(node shoal.Node)
	NodeDown(node string)
}

// Config is the configuration of a Log. All fields except Dir, Bootstrap and ExpectNodes must be
// set.
type Config struct {
	Self      shoal.Node
	Dir       string // empty if the log is in memory
	Disk      faults.Disk
	Bootstrap bool
	// Simulation is nil outside of tests.
	Simulation clock.Simulation
	// Disposable is nil for an ordinary node.
	Disposable *Disposable
	// NoLazySync is cluster.Config.NoLazySync.
	NoLazySync bool
	// ExpectNodes is the number of nodes that create a cluster together, unless it is 0.
	ExpectNodes int
	// MayCreate is cluster.Config.MayCreate. It may be nil.
	MayCreate func() error
	// Unreached returns the configured addresses at which no node was found. It may be nil.
	Unreached func() []string
	// IsUnknown reports that no running node knows this one, so that it need not look for its
	// cluster any longer. It may be nil.
	IsUnknown func() bool
	// WrongPort returns what is wrong with these addresses, if they have another port of a running
	// node. It may be nil.
	WrongPort func(ctx context.Context) string
	// WrongSecret returns a reason if another node was just refused for its secret. It may be nil.
	WrongSecret func() string
	// Join is the address with which others join this node by gossip, or "".
	Join   string
	Peers  Peers
	SM     shoal.StateMachine
	Logger *slog.Logger

	// Addr is the address at which other nodes reach the raft of this one. Accept and CloseListener
	// accept their connections. Dial connects to the Addr of another node.
	Addr          string
	Accept        func() (net.Conn, error)
	CloseListener func() error
	Dial          func(ctx context.Context, addr string) (net.Conn, error)

	// OnNewIncarnation is called when Self has a new incarnation.
	OnNewIncarnation func()

	LeaseDuration    time.Duration
	HeartbeatTimeout time.Duration
	ElectionTimeout  time.Duration
	RemoveLostAfter  time.Duration
	Voters           int // the greatest number of voters
	Levels           format.Levels
	// OnLevel gets the level of the cluster before SM gets an entry or a snapshot of that level.
	OnLevel         func(level int)
	SnapshotEntries uint64
	SnapshotBytes   uint64
}

const (
	proposeTimeout = 10 * time.Second
	commitTimeout  = 300 * time.Millisecond
	stopTimeout    = 5 * time.Second
	// slowSync is the duration of a sync from which the status names the disk.
	slowSync = 100 * time.Millisecond
)

// Log is the replicated log on one node.
type Log struct {
	uptime     *clock.Uptime // of the lease and the common time
	cfg        Config
	raft       *raft.Raft
	started    atomic.Pointer[raft.Raft] // raft, for functions that raft calls while it starts
	transport  *transport.Transport
	stores     *wal.Stores
	unverified bool // the snapshot refers to more than was verified at the start
	identity   *transport.Identity
	fsm        *fsm
	batcher    *batcher
	completer  *completer
	lease      *lease
	addresses  *transport.AddressBook
	barriers   barriers
	logGrowth  logGrowth
	inFlight   inFlight
	clock      *clusterClock
	promised   promiseState
	term       atomic.Pointer[leaderTerm] // nil unless this node is the leader
	// ownIncarnation is the incarnation of this process. incarnation is the same while the node is
	// up, and otherwise 0.
	ownIncarnation   atomic.Uint64
	outdated         atomic.Uint64 // the incarnation that was up in the last restored snapshot
	incarnation      atomic.Uint64
	leaving          atomic.Bool
	permanentLeave   atomic.Bool            // Close removes this node from the cluster
	unsupportedLevel atomic.Uint64          // the level of a cluster that has refused this node
	joinError        atomic.Pointer[string] // the last answer to NodeUp, until the node is up
	refusal          atomic.Pointer[error]  // the last result of Config.MayCreate
	reason           atomic.Pointer[string] // why this node has not served for some time
	renewNow         chan struct{}          // capacity 1
	peersChanged     chan struct{}          // capacity 1
	voterLock        chan struct{}          // capacity 1: full while a node becomes a voter
	transferLock     chan failedTransfers   // capacity 1: empty while the leadership is transferred

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup // goroutines that end with ctx

	completerCancel context.CancelFunc
	completerDone   chan struct{}
	upCancel        context.CancelFunc // ends stayUp

	mu      sync.Mutex
	leader  raft.ServerID
	changed chan struct{} // closed and replaced when the leader changes
}

// Start opens the stores, restores the last snapshot to the state machine, and starts raft.
func Start(cfg Config) (*Log, error) {
	up := clock.NewUptime(cfg.Simulation)
	l := &Log{
		cfg:          cfg,
		uptime:       up,
		inFlight:     newInFlight(),
		clock:        newClock(up.Began(), up),
		lease:        newLease(up),
		addresses:    transport.NewAddressBook(cfg.Levels.Oldest),
		completer:    &completer{wake: make(chan struct{}, 1)},
		barriers:     barriers{wake: make(chan struct{}, 1)},
		renewNow:     make(chan struct{}, 1),
		peersChanged: make(chan struct{}, 1),
		voterLock:    make(chan struct{}, 1),
		transferLock: make(chan failedTransfers, 1),
		changed:      make(chan struct{}),
	}
	l.transferLock <- failedTransfers{}
	l.promised.startedAt = time.Now()
	l.ownIncarnation.Store(cfg.Self.Incarnation)
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.batcher = &batcher{
		level: l.Level, self: cfg.Self.Name, submit: l.submit, retry: l.leaderChanged,
		completer: l.completer, log: cfg.Logger, wake: make(chan struct{}, 1),
	}
	l.fsm = newFSM(cfg.Self.Name, cfg.Levels, cfg.SM, cfg.Peers, cfg.Logger)
	l.fsm.onLevel = cfg.OnLevel
	if cfg.Disposable != nil {
		l.fsm.level = cfg.Disposable.Level
		cfg.OnLevel(l.fsm.level)
	}
	l.fsm.onStop = l.stopped
	l.fsm.onOwnBatch = l.batcher.applied
	l.fsm.onOwnUp = l.ownUp
	l.fsm.isUp = func() bool { return l.incarnation.Load() != 0 }
	l.fsm.onOwnDown = l.ownDown
	l.fsm.onRestore = l.restored
	l.fsm.onApplied = l.applied
	elected := make(chan bool, 16)
	fresh, err := l.openRaft(elected)
	if err != nil {
		l.cancel()
		return nil, err
	}
	l.run(elected, fresh)
	return l, nil
}

// openRaft opens the stores and starts raft. fresh reports that the stores were empty.
func (l *Log) openRaft(elected chan bool) (fresh bool, err error) {
	hc := wal.RaftLogger(l.cfg.Logger)
	isLazy := isUnawaited
	if l.cfg.NoLazySync {
		isLazy = nil
	}
	err = l.openStores(wal.Config{
		Dir: l.cfg.Dir, Node: l.cfg.Self.Name, Disk: l.cfg.Disk, NeedsSync: needsDisk,
		IsLazy: isLazy, Logger: l.cfg.Logger,
	})
	if err != nil {
		return false, err
	}
	if l.cfg.Dir != "" { // the log grows to twice that, and must leave most of the disk to the backlog
		limit := int64(min(l.cfg.SnapshotBytes, math.MaxInt64))
		l.cfg.SnapshotBytes = uint64(wal.PartOfDisk(l.cfg.Dir, limit, 32))
	}
	existing, err := l.stores.HasData()
	if err != nil {
		return false, errors.Join(fmt.Errorf("reading raft's state: %w", err), l.stores.Close())
	}
	l.identity = transport.NewIdentity(l.stores.Stable, l.hasNoLog)
	if existing {
		if err := l.identity.Load(); err != nil {
			return false, errors.Join(err, l.stores.Close())
		}
	}
	l.transport = transport.New(transport.Config{
		Self: l.cfg.Self, Identity: l.identity, Addresses: l.addresses, Logs: l.stores.Logs,
		Addr: l.cfg.Addr, Accept: l.cfg.Accept, CloseListener: l.cfg.CloseListener,
		Find: l.address, Dial: l.cfg.Dial, ElectionTimeout: l.cfg.ElectionTimeout, Logger: hc,
		Expand: l.fsm.sendExpanded, MakeRoom: l.stores.MakeRoom, VoteAnswered: l.voteAnswered,
	})
	fresh = !existing && !l.stores.Rebuilding
	if fresh || l.stores.Rebuilding || l.stores.MayLackEntries {
		l.suspendVote()
	}
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(l.cfg.Self.Name)
	rc.Logger = hc
	rc.HeartbeatTimeout = l.cfg.HeartbeatTimeout
	rc.ElectionTimeout = l.cfg.ElectionTimeout
	rc.LeaderLeaseTimeout = l.cfg.HeartbeatTimeout
	rc.CommitTimeout = commitTimeout
	rc.MaxAppendEntries = transport.MaxAppendEntries
	rc.SnapshotThreshold = never
	rc.ShutdownOnRemove = false
	rc.NotifyCh = elected
	rc.NoLegacyTelemetry = true
	l.raft, err = raft.NewRaft(rc, l.fsm, l.transport.Logs(), timedVotes{l.stores.Stable, l},
		l.stores.Snapshots, l.transport)
	if err != nil {
		return false, errors.Join(fmt.Errorf("starting raft: %w", err), l.fsm.unreadable,
			l.transport.Close(), l.stores.Close())
	}
	l.started.Store(l.raft)
	l.transport.Start(l.raft)
	return fresh, nil
}

// hasNoLog reports whether this node has neither a log nor a snapshot.
func (l *Log) hasNoLog() bool {
	r := l.started.Load()
	return r != nil && r.LastIndex() == 0
}

// run starts the goroutines.
func (l *Log) run(elected chan bool, fresh bool) {
	observations := make(chan raft.Observation, 16)
	l.raft.RegisterObserver(raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	upCtx, upCancel := context.WithCancel(l.ctx)
	l.upCancel = upCancel
	completerCtx, cancel := context.WithCancel(context.Background())
	l.completerCancel = cancel
	l.completerDone = make(chan struct{})
	go func() { defer close(l.completerDone); l.completer.run(completerCtx) }()
	for _, f := range []func(context.Context){
		func(ctx context.Context) { l.watchLeader(ctx, observations) },
		func(ctx context.Context) { l.runLeaderTerms(ctx, elected) },
		func(ctx context.Context) { l.lease.run(ctx, l.cfg.SM.ServingChanged) },
		l.batcher.run, l.renew, l.runBarriers, l.compact, l.watchNotServing, l.recordLevel,
	} {
		l.wg.Go(func() { f(l.ctx) })
	}
	l.wg.Go(func() { l.stayUp(upCtx) })
	if l.unverified {
		// The state machine reports damage that concerns its present state.
		l.wg.Go(func() { _ = l.verifySpool(l.ctx, math.MaxInt64) })
	}
	if l.stores.Health != nil {
		l.wg.Go(func() { l.stores.Health.Watch(l.ctx, l.diskChanged) })
	}
	if l.transport.VotingRight() == transport.VotesNever {
		l.wg.Go(func() { l.watchCatchUp(l.ctx) })
	}
	l.campaignIfAlone()
	if d := l.cfg.Disposable; d != nil && d.Founds {
		l.createCluster(upCtx, newIdentity(), []string{l.cfg.Self.Name})
	}
	if fresh {
		if l.cfg.Bootstrap {
			l.wg.Go(func() { l.bootstrap(upCtx) })
		}
		if l.cfg.ExpectNodes > 0 {
			l.wg.Go(func() { l.bootstrapExpected(upCtx) })
		}
	}
}

// watchLeader wakes everything that waits for another leader.
func (l *Log) watchLeader(ctx context.Context, observations <-chan raft.Observation) {
	for syncx.Await(ctx, observations) == nil {
		_, id := l.raft.LeaderWithID()
		l.mu.Lock()
		differs := id != l.leader
		l.leader = id
		if differs {
			close(l.changed)
			l.changed = make(chan struct{})
		}
		l.mu.Unlock()
		if differs && id != "" {
			l.resetElectionTimeout()
			l.cfg.Logger.Info("leader changed", "leader", string(id))
		}
	}
}

// leaderChanged returns a channel that is closed when the leader changes.
func (l *Log) leaderChanged() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

// The following functions are called on Apply's goroutine.

func (l *Log) ownUp(n shoal.Node) {
	if !l.isSelf(n) {
		return // from an earlier run of this node, while the log is replayed
	}
	l.incarnation.Store(n.Incarnation)
	l.resumeVote() // the node has everything that was committed before
	l.transport.ClearInstallError()
	l.batcher.up(n.Incarnation)
	l.renewSoon()
}

func (l *Log) ownDown(incarnation uint64) {
	if incarnation != l.incarnation.Load() {
		return
	}
	l.incarnation.Store(0)
	l.lease.drop()
	l.batcher.down()
}

// restored ends this node's incarnation after a snapshot has replaced the state. Proposals that are
// not in the snapshot were meant for a state that does not exist any more, as after a NodeDown. The
// node becomes up again with the new state.
func (l *Log) restored(own *member) {
	if l.incarnation.Swap(0) != 0 {
		l.lease.drop()
	}
	if own != nil { // this node may know only from the snapshot that it was up
		l.outdated.Store(own.node.Incarnation)
		l.fsm.change(func() {}) // wakes stayUp
	}
	l.batcher.restored(own)
}

func (l *Log) applied(index uint64, size int) {
	l.logGrowth.add(size)
	if l.term.Load() != nil {
		l.transport.Committed(index)
	}
}

// Propose implements Replicator.Propose.
func (l *Log) Propose(ctx context.Context, cmd []byte) (any, error) {
	return l.batcher.propose(ctx, cmd)
}

// ProposeAsync implements Replicator.ProposeAsync.
func (l *Log) ProposeAsync(cmd []byte, done func(any, error)) {
	l.batcher.proposeAsync(proposal{cmd: cmd, done: done})
}

// ProposeStable implements Replicator.ProposeStable.
func (l *Log) ProposeStable(cmd []byte, done func(any, error)) {
	l.batcher.proposeAsync(proposal{cmd: cmd, done: done, stable: true})
}

// Close drops the lease, transfers the leadership, announces that this node leaves, and stops raft.
// It takes at most stopTimeout, in addition to twice leaveTimeout, or to permanentLeaveTimeout if
// the node leaves permanently. It must be called only once.
func (l *Log) Close() error {
	if l.leaving.Load() { // it was abandoned
		l.batcher.close()
		return nil
	}
	l.beginStop()
	var left error
	if l.cfg.Disposable != nil {
		l.leaveIfPossible()
	} else {
		left = l.leave()
	}
	l.batcher.close()
	l.inFlight.close(leaveTimeout)
	return errors.Join(left, l.stop(time.After(stopTimeout)))
}

// beginStop ends the lease, and keeps this node from coming up again.
func (l *Log) beginStop() {
	l.leaving.Store(true)
	l.lease.drop()
	l.upCancel()
}

// stop stops raft, for which it waits until the time limit, and all goroutines.
func (l *Log) stop(limit <-chan time.Time) error {
	stopped := make(chan error, 1)
	go func() {
		l.transport.Isolate(true)
		l.transport.Stop() // otherwise raft would wait for nodes that do not answer
		l.stores.Abandon()
		l.fsm.abandoned.Store(true)
		err := l.raft.Shutdown().Error()
		stopped <- errors.Join(err, l.transport.Close(), l.stores.Close())
	}()
	var err error
	select {
	case err = <-stopped:
	case <-limit:
		// The state machine does not return. The rest ends when it does.
		err = errors.New("raftlog: raft did not stop in time")
	}
	l.cancel()
	l.inFlight.abandon()
	l.wg.Wait()
	l.completerCancel()
	<-l.completerDone
	return err
}

// State is the state of the cluster as one node sees it.
type State struct {
	Leader  string
	Nodes   []shoal.Node // the nodes that are up
	Voters  Voters
	Level   int
	Applied uint64
	Seen    []string // the nodes that the discovery reports
	Reason  string   // why this node has not served for some time
}

// State returns the state of the cluster as this node sees it.
func (l *Log) State() State {
	_, id := l.raft.LeaderWithID()
	s := State{
		Leader: string(id), Level: l.Level(), Applied: l.fsm.watch.applied.Load(),
		Voters: l.currentVoters(), Seen: l.addresses.Others(""),
	}
	if why := l.reason.Load(); why != nil {
		s.Reason = *why
	}
	if why := l.diskReason(); why != "" {
		s.Reason = why
	}
	if l.transport.HasNameConflict() {
		s.Reason = "another node has the same name: stop one of them, and give it its own name"
	}
	for _, m := range l.fsm.members() {
		s.Nodes = append(s.Nodes, m.node)
	}
	return s
}

// Report implements shoal.Reporter, except for the size of the disk.
func (l *Log) Report() shoal.ClusterReport {
	s := l.State()
	r := shoal.ClusterReport{
		Leader: s.Leader, Majority: s.Voters.Majority, AppliedIndex: s.Applied, Reason: s.Reason,
		Warning: l.fsm.steps.warning(),
	}
	if err := l.stores.Health.Fault(); err != nil {
		r.Disk.Fault = err.Error()
	}
	if took := l.stores.SyncTime(); took >= slowSync {
		r.Problem = fmt.Sprintf("the disk is slow: a sync takes %v, which delays acknowledgements "+
			"and failovers", took.Round(50*time.Millisecond))
	}
	r.Problem = cmp.Or(l.whyTooOld(), r.Problem)
	servers, _ := l.servers() // there are none after Close
	l.fsm.mu.Lock()
	defer l.fsm.mu.Unlock()
	for _, server := range servers {
		name := string(server.ID)
		n := shoal.NodeReport{
			Node: shoal.Node{Name: name}, Voter: server.Suffrage == raft.Voter,
			Level: l.fsm.newest[name],
		}
		if m := l.fsm.up[name]; m != nil {
			n.Node = m.node
		} else if l.addresses.WasWitness(name) {
			n.Node.Attributes = map[string]string{shoal.AttributeSessions: shoal.SessionsNone}
		}
		r.Nodes = append(r.Nodes, n)
	}
	return r
}

// address returns the address at which raft reaches a node. If gossip has not reported the node
// yet, this is the address in raft's configuration. Another node may have that one by now.
func (l *Log) address(name string) (string, error) {
	if addr := l.addresses.LastAddress(name); addr != "" {
		return addr, nil
	}
	if r := l.started.Load(); r != nil {
		for _, s := range r.GetConfiguration().Configuration().Servers {
			if string(s.ID) == name {
				return plainAddress(s), nil
			}
		}
	}
	return "", fmt.Errorf("the address of node %s is not known", name)
}

// SetNameConflict records whether another node holds the name of this one. While it does, this node
// is isolated from raft.
func (l *Log) SetNameConflict(on bool) { l.transport.SetNameConflict(on) }

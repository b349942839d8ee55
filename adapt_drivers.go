package shoal

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// engineStorage returns s as the engine calls it, or nil if s is nil.
func engineStorage(s Storage, log *slog.Logger) kv.Storage {
	if s == nil {
		return nil
	}
	plain := adaptStorage(s, log)
	fenced, ok := s.(FencedStorage)
	if !ok || !fenced.Shared() {
		return plain
	}
	adapter := fencedStorageAdapter{plain, withoutShards{}, fenced}
	if sharded, ok := s.(ShardedStorage); ok {
		adapter.ShardedStorage = &shardsAdapter{sharded: sharded, panics: plain.panics}
	}
	if paged, ok := s.(PagedFencedStorage); ok && isPaged(s) {
		return pagedStorageAdapter{adapter, paged}
	}
	return adapter
}

// storageAdapter converts the operations of a Storage. It has all optional methods; those that
// the Storage lacks do nothing. A panic of the Storage counts as an error of that call.
type storageAdapter struct {
	Storage
	panics *guard.Driver
}

func adaptStorage(s Storage, log *slog.Logger) storageAdapter {
	return storageAdapter{s, &guard.Driver{Name: "Storage", Log: log}}
}

func (a storageAdapter) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) (err error) {
	defer a.panics.Recover(&err)
	return a.Storage.Scan(ctx, space, from, fn)
}

func (a storageAdapter) Close() (err error) {
	defer a.panics.Recover(&err)
	return a.Storage.Close()
}

func (a storageAdapter) Commit(ctx context.Context, ops []kv.Op) (err error) {
	defer a.panics.Recover(&err)
	return a.Storage.Commit(ctx, publicOps(ops))
}

func (a storageAdapter) Open(ctx context.Context) (err error) {
	defer a.panics.Recover(&err)
	if o, ok := a.Storage.(Opener); ok {
		return o.Open(ctx)
	}
	return nil
}

func (a storageAdapter) Advice() []string {
	defer a.panics.Recover(nil)
	if adviser, ok := a.Storage.(StorageAdviser); ok {
		return adviser.Advice()
	}
	return nil
}

func (a storageAdapter) Warnings() []string {
	defer a.panics.Recover(nil)
	if warner, ok := a.Storage.(StorageWarner); ok {
		return warner.Warnings()
	}
	return nil
}

func (a storageAdapter) Volatile() bool {
	defer a.panics.Recover(nil)
	teller, ok := a.Storage.(VolatileTeller)
	return ok && teller.Volatile()
}

func (a storageAdapter) Degraded() string {
	defer a.panics.Recover(nil)
	if teller, ok := a.Storage.(DegradedTeller); ok {
		return teller.Degraded()
	}
	return ""
}

func (a storageAdapter) Full(ctx context.Context) bool {
	defer a.panics.Recover(nil)
	teller, ok := a.Storage.(FullTeller)
	return ok && teller.Full(ctx)
}

func (a storageAdapter) Room(ctx context.Context) (room int64) {
	defer a.panics.Recover(nil)
	room = math.MaxInt64
	if teller, ok := a.Storage.(RoomTeller); ok {
		return teller.Room(ctx)
	}
	return room
}

func (a storageAdapter) DiskSpace() (total, free int64) {
	defer a.panics.Recover(nil)
	if teller, ok := a.Storage.(DiskTeller); ok {
		return teller.DiskSpace()
	}
	return 0, 0
}

func (a storageAdapter) FreeMemory() (free int64) {
	defer a.panics.Recover(nil)
	free = math.MaxInt64
	if teller, ok := a.Storage.(MemoryTeller); ok {
		return teller.FreeMemory()
	}
	return free
}

func (a storageAdapter) Runs(ctx context.Context) (_ []string, err error) {
	defer a.panics.Recover(&err)
	if teller, ok := a.Storage.(RunTeller); ok {
		return teller.Runs(ctx)
	}
	return nil, nil
}

func (a storageAdapter) PromotedRuns(ctx context.Context) (_ []string, err error) {
	defer a.panics.Recover(&err)
	if teller, ok := a.Storage.(FailoverTeller); ok {
		return teller.PromotedRuns(ctx)
	}
	return nil, nil
}

type fencedStorageAdapter struct {
	storageAdapter
	kv.ShardedStorage
	fenced FencedStorage
}

// withoutShards stands in for a Storage that is no ShardedStorage.
type withoutShards struct{}

func (withoutShards) Shards() []string                                 { return nil }
func (withoutShards) ShardOf(string) string                            { return "" }
func (withoutShards) ShardFull(context.Context, string) bool           { return false }
func (withoutShards) ShardRun(context.Context, string) (string, error) { return "", nil }

// shardsAdapter keeps to the contract of a ShardedStorage that panics.
type shardsAdapter struct {
	sharded ShardedStorage
	panics  *guard.Driver
	last    atomic.Pointer[[]string] // the last result of Shards that was not nil
}

func (a *shardsAdapter) Shards() (names []string) {
	defer a.panics.Recover(nil)
	if last := a.last.Load(); last != nil {
		names = *last
	}
	now := a.sharded.Shards()
	if !slices.Equal(now, names) {
		a.last.Store(new(slices.Clone(now)))
	}
	return now
}

func (a *shardsAdapter) ShardOf(space string) (shard string) {
	defer a.panics.Recover(nil)
	if a.last.Load() != nil {
		// A commit reaches its Spaces wherever they are.
		shard = "unknown" //nolint:wastedassign // it is the result after a panic
	}
	return a.sharded.ShardOf(space)
}

func (a *shardsAdapter) ShardFull(ctx context.Context, shard string) bool {
	defer a.panics.Recover(nil)
	return a.sharded.ShardFull(ctx, shard)
}

func (a *shardsAdapter) ShardRun(ctx context.Context, shard string) (_ string, err error) {
	defer a.panics.Recover(&err)
	return a.sharded.ShardRun(ctx, shard)
}

func (a fencedStorageAdapter) Sync(ctx context.Context, shard string) (err error) {
	defer a.panics.Recover(&err)
	if syncer, ok := a.Storage.(Syncer); ok {
		return syncer.Sync(ctx, shard)
	}
	return nil
}

func (a fencedStorageAdapter) CommitFenced(ctx context.Context, ops []kv.Op,
	fences map[string]kv.Fence,
) (stale []string, err error) {
	defer a.panics.Recover(&err)
	return a.fenced.CommitFenced(ctx, publicOps(ops), publicFences(fences))
}

func (a fencedStorageAdapter) Spaces(ctx context.Context, prefix string,
	fn func(space string) error,
) (err error) {
	defer a.panics.Recover(&err)
	return a.fenced.Spaces(ctx, prefix, fn)
}

// pagedStorageAdapter is the only adapter that the engine gives operations with Body or End.
type pagedStorageAdapter struct {
	fencedStorageAdapter
	paged PagedFencedStorage
}

func (pagedStorageAdapter) Paged() bool { return true }

func (a pagedStorageAdapter) Commit(ctx context.Context, ops []kv.Op) error {
	_, err := a.CommitFenced(ctx, ops, nil)
	return err
}

func (a pagedStorageAdapter) CommitFenced(ctx context.Context, ops []kv.Op,
	fences map[string]kv.Fence,
) (stale []string, err error) {
	defer a.panics.Recover(&err)
	return a.paged.CommitPaged(ctx, convertAll(ops, func(op kv.Op) PagedOp { return PagedOp(op) }),
		publicFences(fences))
}

// publicOps uses a literal without keys, as programs may. It fails to compile if Op gets a field.
func publicOps(ops []kv.Op) []Op {
	return convertAll(ops, func(op kv.Op) Op { return Op{op.Space, op.Key, op.Value} })
}

func publicFences(fences map[string]kv.Fence) map[string]Fence {
	return convertValues(fences, func(f kv.Fence) Fence { return Fence(f) })
}

// newNode returns the engine of a node in the cluster c.
func newNode(cfg engine.Config, c Cluster) *engine.Broker {
	if t, ok := c.(LogTaker); ok {
		t.TakeLogger(cfg.Logger)
	}
	guarded := guardCluster(c, cfg.Logger)
	guarded.sharesStore = cfg.Storage != nil
	if _, ok := c.(Timekeeper); ok {
		cfg.Clock = clock.Of(c)
		cfg.Clock.Now = func() int64 { return guarded.Now().UnixNano() }
	}
	if l, ok := c.(CommandLimiter); ok {
		most := l.MaxCommand()
		cfg.MaxCommand = func() int { return most }
	}
	cfg.SecretFingerprints = clusterapi.SecretsOf(c)
	replicator := adaptCluster(&cfg, guarded)
	if log := clusterapi.StatelessLogOf(c); log != nil {
		return node.NewReplica(cfg, replicator, log)
	}
	return node.New(cfg, replicator)
}

// adaptCluster sets the default durability of a node, and returns its Replicator. cfg.Storage is
// nil unless the nodes share a store.
func adaptCluster(cfg *engine.Config, c *guardedCluster) membership.Replicator {
	d := &cfg.Durabilities
	if d.Broker == ack.DurabilityDefault && cfg.Storage == nil && c.Stable() {
		d.Broker = ack.DurabilityFsync
	}
	syncs := d.Broker == ack.DurabilityFsync
	for _, ofListener := range d.Listeners {
		syncs = syncs || ofListener == ack.DurabilityFsync
	}
	if syncs {
		return syncingCluster{clusterAdapter{c}}
	}
	return clusterAdapter{c}
}

// syncingCluster is the Replicator of a node with the durability fsync. It makes every command
// stable, so that no caller has to think of it.
//
// That includes the commands for which no client waits. A node that keeps its power could otherwise
// have applied entries that the others have lost, and raft cannot undo those.
type syncingCluster struct{ clusterAdapter }

var _ membership.Syncing = syncingCluster{}

func (s syncingCluster) Propose(ctx context.Context, cmd []byte) (any, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	type outcome struct {
		result any
		err    error
	}
	done := make(chan outcome, 1)
	s.ProposeStable(cmd, func(result any, err error) { done <- outcome{result, err} })
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s syncingCluster) ProposeAsync(cmd []byte, done func(result any, err error)) {
	s.ProposeStable(cmd, done)
}

func (s syncingCluster) ProposeUnsynced(cmd []byte, done func(result any, err error)) {
	s.guardedCluster.ProposeAsync(cmd, done)
}

// adaptReferences converts the argument of WithServerReferences, which may be nil.
func adaptReferences(of func(string, Node) string) func(string, membership.Node) string {
	if of == nil {
		return nil
	}
	return func(listener string, other membership.Node) string { return of(listener, Node(other)) }
}

// clusterAdapter converts the arguments of a Cluster.
type clusterAdapter struct{ *guardedCluster }

func (a clusterAdapter) Self() (membership.Node, error) {
	self, err := a.guardedCluster.Self()
	return membership.Node(self), err
}

func (a clusterAdapter) Run(ctx context.Context, self membership.Node,
	update func(live []membership.Node),
) error {
	return a.guardedCluster.Run(ctx, Node(self), func(live []Node) {
		update(convertAll(live, func(n Node) membership.Node { return membership.Node(n) }))
	})
}

func (a clusterAdapter) Start(ctx context.Context, self membership.Node, sm membership.StateMachine,
) error {
	own := stateMachineAdapter{sm, sm.(node.Spooler), a.panics.Log}
	return a.guardedCluster.Start(a.throughWrappers(ctx, own), Node(self), own)
}

func (a clusterAdapter) SetPeers(live []membership.Node) {
	a.guardedCluster.SetPeers(convertAll(live, func(n membership.Node) Node { return Node(n) }))
}

func (a clusterAdapter) Report() membership.Report {
	return reshape.To[membership.Report](a.guardedCluster.Report())
}

// stateMachineAdapter converts the arguments of the node's StateMachine.
type stateMachineAdapter struct {
	membership.StateMachine
	node.Spooler
	log *slog.Logger
}

// UseSpool and the other methods of node.Spooler are for package cluster alone.
func (a stateMachineAdapter) UseSpool(store Storage, damaged func(error)) error {
	if file, ok := store.(limits.CapacityFile); ok {
		a.UseRoomFile(file)
	}
	return a.Spooler.UseSpool(adaptStorage(store, a.log), damaged)
}

func (a stateMachineAdapter) Admits(n Node) error {
	return a.StateMachine.Admits(membership.Node(n))
}

func (a stateMachineAdapter) NodeUp(index uint64, n Node) {
	a.StateMachine.NodeUp(index, membership.Node(n))
}

func (a stateMachineAdapter) NodeDown(index uint64, n Node, successor string) {
	a.StateMachine.NodeDown(index, membership.Node(n), successor)
}

func (a stateMachineAdapter) Serve(ctx context.Context, from string,
	request []byte,
) ([]byte, error) {
	response, err := a.StateMachine.Serve(ctx, from, request)
	return response, publicError(err)
}

// guardedCluster keeps a panic of a Cluster from ending the process. It has all optional methods
// that a running broker calls.
//
// After a panic, a command or a batch may be missing in the middle of a sequence. So the node
// leaves its cluster, whose other nodes take over its sessions, and asks for a restart.
type guardedCluster struct {
	driver      Cluster
	panics      *guard.Driver
	failed      atomic.Bool
	closeOnce   func() error
	hiddenLevel atomic.Pointer[func() int] // see throughWrappers
	sharesStore bool
}

const reasonPanicked = "the Replicator of this node has panicked" + errs.RestartNode

var errPanicked = fmt.Errorf("%w: %s", ErrNotReplicated, reasonPanicked)

func guardCluster(c Cluster, log *slog.Logger) *guardedCluster {
	g := &guardedCluster{driver: c, panics: &guard.Driver{Name: "Replicator", Log: log}}
	g.closeOnce = sync.OnceValue(func() (err error) {
		defer g.panics.Recover(&err)
		return c.Close()
	})
	return g
}

// try returns the error of fn, or another one if the driver has panicked before fn has returned.
// Once it has, fn is not called.
func (g *guardedCluster) try(fn func() error) (err error) {
	if g.failed.Load() {
		return errPanicked
	}
	defer g.failOnPanic(&err)
	err = fn()
	if g.failed.Load() {
		return errPanicked
	}
	return err
}

// failOnPanic must be deferred. After a panic it closes the driver, and sets *err.
func (g *guardedCluster) failOnPanic(err *error) {
	p := recover() //nolint:revive // this function is the deferred one
	if p == nil {
		return
	}
	if !g.failed.Swap(true) {
		go func() { _ = g.Close() }() // the broker's own call of Close waits for this one
	}
	*err = fmt.Errorf("%w: %w", ErrNotReplicated, g.panics.Report(p))
}

// do is try for a call without an error. It returns false after a panic.
func (g *guardedCluster) do(fn func()) bool {
	return g.try(func() error {
		fn()
		return nil
	}) == nil
}

// tryValue is try for a call with a result.
func tryValue[T any](g *guardedCluster, fn func() (T, error)) (v T, err error) {
	err = g.try(func() (err error) {
		v, err = fn()
		return err
	})
	return v, err
}

func (g *guardedCluster) Close() error { return g.closeOnce() }

func (g *guardedCluster) Self() (Node, error) { return tryValue(g, g.driver.Self) }

func (g *guardedCluster) Start(ctx context.Context, self Node, sm StateMachine) error {
	return g.try(func() error { return g.driver.Start(ctx, self, sm) })
}

func (g *guardedCluster) Run(ctx context.Context, self Node, update func([]Node)) error {
	return g.try(func() error { return g.driver.Run(ctx, self, update) })
}

func (g *guardedCluster) SetPeers(live []Node) { g.do(func() { g.driver.SetPeers(live) }) }

func (g *guardedCluster) Propose(ctx context.Context, cmd []byte) (any, error) {
	return tryValue(g, func() (any, error) { return g.driver.Propose(ctx, cmd) })
}

func (g *guardedCluster) ProposeAsync(cmd []byte, done func(any, error)) {
	g.propose(Cluster.ProposeAsync, cmd, done)
}

func (g *guardedCluster) ProposeStable(cmd []byte, done func(any, error)) {
	g.propose(Cluster.ProposeStable, cmd, done)
}

// propose calls done exactly once, whether or not a driver that panics has kept it.
func (g *guardedCluster) propose(method func(Cluster, []byte, func(any, error)), cmd []byte,
	done func(any, error),
) {
	if done == nil {
		g.do(func() { method(g.driver, cmd, nil) })
		return
	}
	var called atomic.Bool
	once := func(result any, err error) {
		switch {
		case called.Swap(true):
		case g.failed.Load():
			done(nil, errPanicked)
		default:
			done(result, err)
		}
	}
	if !g.do(func() { method(g.driver, cmd, once) }) {
		go once(nil, errPanicked)
	}
}

func (g *guardedCluster) Forward(node string, batch []byte, done func(error)) (taken bool) {
	var called atomic.Bool
	once := func(err error) {
		if !called.Swap(true) {
			done(err)
		}
	}
	if !g.do(func() { taken = g.driver.Forward(node, batch, once) }) {
		return called.Swap(true) // after false, done must not be called
	}
	return taken
}

func (g *guardedCluster) Barrier(ctx context.Context) error {
	return g.try(func() error { return g.driver.Barrier(ctx) })
}

func (g *guardedCluster) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	return tryValue(g, func() ([]byte, error) { return g.driver.Call(ctx, node, request) })
}

func (g *guardedCluster) Stable() (stable bool) {
	g.do(func() { stable = g.driver.Stable() })
	return stable
}

func (g *guardedCluster) Serving() (serving bool) {
	g.do(func() { serving = g.driver.Serving() })
	return serving
}

func (g *guardedCluster) Yield(ctx context.Context) error {
	if y, ok := g.driver.(Yielder); ok {
		return g.try(func() error { return y.Yield(ctx) })
	}
	return nil
}

// FormatLevel asks the driver also after a panic, because entries may still be applied until the
// driver is closed, and their effect depends on the level.
func (g *guardedCluster) FormatLevel() int {
	defer g.failOnPanic(new(error))
	if r, ok := g.driver.(Reporter); ok {
		return r.FormatLevel()
	}
	return g.levelBehindWrapper()
}

func (g *guardedCluster) Report() (report ClusterReport) {
	if r, ok := g.driver.(Reporter); ok {
		g.do(func() { report = r.Report() })
	}
	if g.failed.Load() {
		report.Reason = reasonPanicked
	}
	return report
}

func (g *guardedCluster) Remove(ctx context.Context, name string) error {
	if r, ok := g.driver.(NodeRemover); ok {
		return g.try(func() error { return r.Remove(ctx, name) })
	}
	return fmt.Errorf("shoal: %T cannot remove nodes: %w", g.driver, errors.ErrUnsupported)
}

// Now must only be called if the driver is a Timekeeper.
func (g *guardedCluster) Now() (now time.Time) {
	if !g.do(func() { now = g.driver.(Timekeeper).Now() }) {
		return time.Now()
	}
	return now
}

// guardedMachine is the application's wrapper of the StateMachine, as package cluster calls it.
// After a panic it applies nothing more and takes no snapshot, so a restart finds the state whole.
type guardedMachine struct {
	wrapper        StateMachine
	cluster        *guardedCluster
	servingChanged func(bool) // of the broker itself
}

func (m guardedMachine) Apply(index uint64, node string, cmd []byte) (result any) {
	m.cluster.do(func() { result = m.wrapper.Apply(index, node, cmd) })
	return result
}

func (m guardedMachine) Admits(n Node) error {
	return m.cluster.try(func() error { return m.wrapper.Admits(n) })
}

func (m guardedMachine) NodeUp(index uint64, n Node) {
	m.cluster.do(func() { m.wrapper.NodeUp(index, n) })
}

func (m guardedMachine) NodeDown(index uint64, n Node, successor string) {
	m.cluster.do(func() { m.wrapper.NodeDown(index, n, successor) })
}

func (m guardedMachine) Snapshot() (func(io.Writer) error, error) {
	var write func(io.Writer) error
	err := m.cluster.try(func() (err error) {
		write, err = m.wrapper.Snapshot()
		return err
	})
	return func(w io.Writer) error { return m.cluster.try(func() error { return write(w) }) }, err
}

func (m guardedMachine) Restore(r io.Reader) error {
	return m.cluster.try(func() error { return m.wrapper.Restore(r) })
}

// Receive does not answer after a panic. The sender gives the batch to this node's successors.
func (m guardedMachine) Receive(node string, batch []byte, accepted func(error)) {
	m.cluster.do(func() { m.wrapper.Receive(node, batch, accepted) })
}

func (m guardedMachine) Serve(ctx context.Context, node string, request []byte) ([]byte, error) {
	return tryValue(m.cluster, func() ([]byte, error) {
		return m.wrapper.Serve(ctx, node, request)
	})
}

// ServingChanged passes the wrapper by after a panic. The broker must hear that the lease has
// ended, so that it sends its clients away.
func (m guardedMachine) ServingChanged(serving bool) {
	if !m.cluster.do(func() { m.wrapper.ServingChanged(serving) }) {
		m.servingChanged(false)
	}
}

// What follows restores what an application hides when it wraps package cluster or the
// StateMachine.

// spooler is raftlog.Spooler, with which package cluster keeps backlogs on its disk.
type spooler interface {
	UseSpool(store Storage, damaged func(error)) error
	ExpandSnapshot(snapshot *bufio.Reader) (growth int64, write func(io.Writer) error)
	SnapshotStored()
	WantsSnapshot() bool
	SpooledBytes() int64
}

// throughWrappers returns the context for Replicator.Start; see clusterapi/wrapped.go.
func (g *guardedCluster) throughWrappers(ctx context.Context, own stateMachineAdapter,
) context.Context {
	if g.sharesStore {
		ctx = clusterapi.WithSharedStore(ctx)
	}
	return clusterapi.WithConnect(ctx, func(sm StateMachine, level func() int) StateMachine {
		g.hiddenLevel.Store(&level)
		if _, isOwn := sm.(stateMachineAdapter); isOwn {
			return sm
		}
		guarded := guardedMachine{sm, g, own.ServingChanged}
		if !g.Stable() {
			return guarded
		}
		if !bytes.Equal(snapshotOf(guarded), snapshotOf(own)) {
			// ExpandSnapshot could not add the backlogs to such a snapshot for another node.
			g.panics.Log.Warn("a wrapper of the StateMachine changes snapshots, so this node keeps " +
				"backlogs in memory; if it has some on its disk, start it with an empty directory")
			return guarded
		}
		return struct {
			StateMachine
			spooler
		}{guarded, own}
	})
}

// snapshotOf returns the snapshot of a state machine that is still empty, or nil after an error.
func snapshotOf(sm StateMachine) []byte {
	var b bytes.Buffer
	write, err := sm.Snapshot()
	if err != nil || write(&b) != nil {
		return nil
	}
	return b.Bytes()
}

// levelBehindWrapper is FormatLevel for a Cluster that is no Reporter. It returns 0 if the level is
// not known.
func (g *guardedCluster) levelBehindWrapper() int {
	get := g.hiddenLevel.Load()
	if get == nil {
		return 0
	}
	if level := (*get)(); level >= clusterapi.WrappedLevel {
		return level
	}
	return 0
}

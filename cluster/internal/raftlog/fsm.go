package raftlog

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// member is a node that is up, according to the replicated log.
type member struct {
	node  shoal.Node
	index uint64 // index of its NodeUp entry
	seq   uint64 // sequence number of its last command that was applied
}

// fsm is the raft.FSM to which raft applies entries. It records which nodes are up, and gives
// commands to the broker's state machine. Only Apply's goroutine changes the maps, with mu held.
type fsm struct {
	self    string
	sm      shoal.StateMachine
	spooler Spooler // nil unless sm has a spool
	peers   Peers
	log     *slog.Logger
	// These are called on Apply's goroutine, with what happens to this node's own batches and
	// incarnations.
	onOwnBatch  func(h batchHead, results []any, applied bool)
	onOwnUp     func(n shoal.Node)
	onOwnDown   func(incarnation uint64)
	onRestore   func(own *member)
	onApplied   func(index uint64, size int)
	watch       indexWatch
	steps       stepTimer
	lastApplied uint64
	levels      format.Levels
	onLevel     func(level int) // see Config.OnLevel
	// isUp reports whether this node is up. Until then it replays old entries, and logs the changes
	// of membership at Debug.
	isUp      func() bool
	hasJoined bool // this node has been up since it was started
	// stopped is set after an entry that this program does not support.
	stopped      atomic.Bool
	onStop       func()
	snapshotSize atomic.Uint64 // of the last snapshot that this run has written or restored
	restores     atomic.Uint64 // number of snapshots that have replaced the state
	// abandoned is set before raft stops, which waits for a snapshot that is being written.
	abandoned atomic.Bool
	// unreadable is the reason why the last snapshot could not be restored.
	unreadable error
	// complete reports the results of the current entry to the callers on this node. It is nil for
	// entries of other nodes.
	complete func()

	mu   sync.Mutex
	up   map[string]*member
	last map[string]uint64 // by name: the greatest incarnation that was ever up
	// by name: the incarnation that has announced that it leaves, if this node has applied that
	// entry itself
	left    map[string]uint64
	newest  map[string]int // by name: the newest level that the node supported when it was last up
	level   int            // level of the cluster
	changed chan struct{}  // closed and replaced when one of the fields above changes
}

func newFSM(self string, levels format.Levels, sm shoal.StateMachine, peers Peers,
	log *slog.Logger,
) *fsm {
	return &fsm{
		self: self, levels: levels, sm: sm, peers: peers, log: log, level: 1,
		onLevel: func(int) {},
		steps:   stepTimer{self: self, log: log},
		newest:  make(map[string]int),
		up:      make(map[string]*member), last: make(map[string]uint64),
		left:    make(map[string]uint64),
		changed: make(chan struct{}),
	}
}

// members returns the nodes that are up, in the order of their names.
func (f *fsm) members() []member {
	f.mu.Lock()
	defer f.mu.Unlock()
	ms := make([]member, 0, len(f.up))
	for _, name := range slices.Sorted(maps.Keys(f.up)) {
		ms = append(ms, *f.up[name])
	}
	return ms
}

// member returns a node that is up, the greatest incarnation of its name so far, and a channel that
// is closed when that changes.
func (f *fsm) member(name string) (m member, isUp bool, last uint64, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p := f.up[name]; p != nil {
		m = *p
		isUp = true
	}
	return m, isUp, f.last[name], f.changed
}

// leftAs returns the incarnation in which a node has left, 0 if it has not left or was lost.
func (f *fsm) leftAs(name string) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.left[name]
}

// change calls fn with mu held, and wakes everything that waits for a change.
func (f *fsm) change(fn func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn()
	close(f.changed)
	f.changed = make(chan struct{})
}

// Apply implements raft.FSM.
func (f *fsm) Apply(l *raft.Log) any {
	f.beginStep(l.Data)
	f.apply(l.Index, l.Data)
	f.steps.end()
	if f.stopped.Load() {
		return nil
	}
	f.lastApplied = l.Index
	f.watch.reach(l.Index)
	if f.complete != nil {
		// The callers get their results only now, so that a Barrier after that includes this entry.
		f.complete()
		f.complete = nil
	}
	f.onApplied(l.Index, len(l.Data))
	return nil
}

func (f *fsm) apply(index uint64, data []byte) {
	var err error
	switch {
	case f.stopped.Load():
		return
	case len(data) < 2:
		err = errMalformed
	case data[0] == 0 || int(data[0]) > f.levels.Newest:
		f.stop(index, int(data[0]))
		return
	case data[1] == kindBatch, data[1] == kindStableBatch:
		err = f.applyBatch(index, data[0], data[1] == kindStableBatch, data[2:])
	case data[1] == kindNodeUp:
		err = f.applyNodeUp(index, data[2:])
	case data[1] == kindNodeDown:
		err = f.applyNodeDown(index, data[2:])
	case data[1] == kindLevel:
		err = f.applyLevel(index, data[2:])
	default:
		err = errMalformed
	}
	if err != nil {
		f.stopped.Store(true)
		f.log.Error("an entry of the replicated log cannot be read, and this node does not serve "+
			"clients; start the version that the other nodes run, or start with an empty directory",
			"node", f.self, "index", index, "error", err)
		f.onStop()
	}
}

func (f *fsm) applyBatch(index uint64, at byte, stable bool, data []byte) error {
	h, rest, err := readBatchHead(data)
	if err != nil {
		return err
	}
	if err := checkCommands(rest, h.count); err != nil {
		return err
	}
	h.level, h.stable = at, stable
	own := h.node == f.self
	m := f.up[h.node]
	if m == nil || m.node.Incarnation != h.incarnation {
		if own {
			f.complete = func() { f.onOwnBatch(h, nil, false) }
		}
		return nil
	}
	if h.first+h.count-1 <= m.seq {
		return nil // the batch was submitted twice
	}
	var results []any
	if own {
		results = make([]any, 0, h.count)
	}
	commands := codec.NewReader(rest)
	for range h.count {
		result := f.sm.Apply(index, h.node, commands.Bytes())
		if own {
			results = append(results, result)
		}
	}
	f.mu.Lock() // other goroutines copy the member
	m.seq = h.first + h.count - 1
	f.mu.Unlock()
	if own {
		f.complete = func() { f.onOwnBatch(h, results, true) }
	}
	return nil
}

func (f *fsm) applyNodeUp(index uint64, data []byte) error {
	n, err := decodeNodeUp(data)
	if err != nil {
		return err
	}
	supported, err := format.ParseLevels(n.Attributes[AttributeLevels])
	if err != nil {
		return err
	}
	if !supported.Supports(f.level) {
		f.change(func() {}) // the leader did not know the present level when it admitted the node
		return nil
	}
	if n.Incarnation <= f.last[n.Name] {
		// The entry is a duplicate, or the node's clock went back. The node sees from last that it
		// needs a greater incarnation.
		f.change(func() {})
		return nil
	}
	if f.admits(n) != nil {
		f.change(func() {}) // the leader did not know this when it admitted the node
		return nil          //nolint:nilerr // the node is refused, but the entry is valid
	}
	old := f.up[n.Name]
	f.change(func() {
		f.up[n.Name] = &member{node: n, index: index}
		f.last[n.Name] = n.Incarnation
		f.newest[n.Name] = supported.Newest
		delete(f.left, n.Name)
	})
	if n.Name == f.self {
		if old != nil {
			f.onOwnDown(old.node.Incarnation)
		}
		f.onOwnUp(n)
	}
	// First the broker must know which node has the sessions now. Then it gets back the messages
	// that were on their way to the earlier incarnation.
	if !transport.IsWitness(n) {
		f.sm.NodeUp(index, n)
	}
	if old != nil {
		f.peers.NodeDown(n.Name)
	}
	f.peers.NodeUp(n)
	if n.Name == f.self {
		f.logOthers()
	}
	f.log.Log(context.Background(), f.eventLevel(), "node joined", "node", n.Name, "incarnation", n.Incarnation)
	return nil
}

// logOthers logs the members that this node finds when it joins for the first time.
func (f *fsm) logOthers() {
	if f.hasJoined || !f.isUp() {
		return
	}
	f.hasJoined = true
	for _, m := range f.members() {
		if n := m.node; n.Name != f.self {
			f.log.Info("node joined", "node", n.Name, "incarnation", n.Incarnation)
		}
	}
}

// eventLevel returns the level at which a change of the members is logged.
func (f *fsm) eventLevel() slog.Level {
	if f.isUp() {
		return slog.LevelInfo
	}
	return slog.LevelDebug
}

func (f *fsm) applyNodeDown(index uint64, data []byte) error {
	d, err := decodeNodeDown(data)
	if err != nil {
		return err
	}
	m := f.up[d.name]
	if last, known := f.last[d.name]; m == nil && d.left && known && last <= d.incarnation {
		// It was evicted before, and may have chosen the incarnation in which it would have come
		// back.
		f.change(func() { f.left[d.name] = d.incarnation })
	}
	if m == nil || m.node.Incarnation != d.incarnation {
		return nil
	}
	f.change(func() {
		delete(f.up, d.name)
		if d.left {
			f.left[d.name] = d.incarnation
		}
	})
	attrs := []any{"node", d.name, "incarnation", d.incarnation}
	if d.successor != "" && d.successor != d.name {
		attrs = append(attrs, "successor", d.successor)
	}
	if d.left {
		f.log.Log(context.Background(), f.eventLevel(), "node left", attrs...)
	} else {
		f.log.Log(context.Background(), f.eventLevel(), "node lost", attrs...)
	}
	if !transport.IsWitness(m.node) {
		f.sm.NodeDown(index, m.node, d.successor)
	}
	if d.name == f.self { // after the broker has dropped the sessions for which it proposes changes
		f.onOwnDown(d.incarnation)
	}
	f.peers.NodeDown(d.name)
	return nil
}

// indexWatch lets several goroutines wait for the applied index.
type indexWatch struct {
	applied atomic.Uint64

	mu      sync.Mutex
	waiters map[chan struct{}]uint64
}

// reach records that an index has been applied.
func (w *indexWatch) reach(index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.applied.Store(index)
	for ch, want := range w.waiters {
		if want <= index {
			delete(w.waiters, ch)
			close(ch)
		}
	}
}

// wait returns when index has been applied.
func (w *indexWatch) wait(ctx context.Context, index uint64) error {
	w.mu.Lock()
	if w.applied.Load() >= index {
		w.mu.Unlock()
		return nil
	}
	ch := make(chan struct{})
	if w.waiters == nil {
		w.waiters = make(map[chan struct{}]uint64)
	}
	w.waiters[ch] = index
	w.mu.Unlock()
	select {
	case <-ch:
		return nil
	case <-ctx.Done():
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.waiters, ch)
		return ctx.Err()
	}
}

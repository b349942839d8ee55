package kv

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// SharedWriter writes to the store that the nodes of a cluster share. It has a lane, a
// FencedWriter with its own commits and its own health, for each shard of a ShardedStorage, and a
// single one for any other store.
//
// All changes of a Space that are not complete are in one lane, so they keep their order. There is
// no order between Spaces on different shards. Nothing relies on one, since any two sessions may be
// on different nodes too. A caller names the Spaces that it waits for, and so does not wait for
// other shards. lanes.go moves a Space to another lane when its shard changes.
type SharedWriter struct {
	// first is the lane of the shard "": the only one, unless the store is sharded. Otherwise it
	// has no changes, and finishes the waits for which there is nothing to do.
	first  *lane
	shards ShardedStorage // nil if the store is none
	// sharded is set once the store has named shards, which it can only when it is open.
	sharded atomic.Bool
	all     atomic.Pointer[[]*lane] // sorted by name; replaced with mu held

	life    context.Context //nolint:containedctx // lanes begin while Run runs
	stop    func()
	running sync.WaitGroup

	mu      sync.Mutex // is locked before the mutex of a lane
	lanes   map[string]*lane
	pins    map[string]*pin       // by Space
	syncing map[string][]syncWait // by shard, while a goroutine syncs it; see sync.go
	stopped bool

	syncWarning syncx.Seldom
}

// Wait says what a caller waits for.
type Wait struct {
	// Spaces are those whose changes so far must be stored; nil stands for all.
	Spaces []string
	// DespiteFailure makes the caller keep waiting while the store fails, until the broker stops.
	DespiteFailure bool
	// Sync also waits until a Syncer has the changes on disk.
	Sync bool
}

// NewSharedWriter returns a writer whose lanes are like first.
func NewSharedWriter(first *FencedWriter) *SharedWriter {
	w := &SharedWriter{
		lanes: make(map[string]*lane), pins: make(map[string]*pin),
		syncing: make(map[string][]syncWait),
	}
	w.life, w.stop = context.WithCancel(context.Background())
	w.shards, _ = first.store.(ShardedStorage)
	first.SetDelay(laneDelay)
	w.first = w.addLane("", first)
	first.numbered = func() bool { return !w.IsSharded() }
	return w
}

// Store is FencedWriter.Store.
func (w *SharedWriter) Store() FencedStorage { return w.first.store }

// Commit is FencedStorage.CommitFenced for data of the cluster that needs no order.
func (w *SharedWriter) Commit(ctx context.Context, ops []Op, fences map[string]Fence,
) (stale []string, err error) {
	return w.first.commitFenced(ctx, ops, fences, false)
}

// IsSharded reports whether there are several lanes. w may be nil.
func (w *SharedWriter) IsSharded() bool { return w != nil && w.sharded.Load() }

// Write is FencedWriter.Write.
func (w *SharedWriter) Write(space string, fence Fence, dedupRecord []byte, ops ...Op) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.sharded.Load() {
		w.first.Write(space, fence, dedupRecord, ops...)
		return
	}
	l := w.laneOf(space)
	w.pin(space, l, l.Write(space, fence, dedupRecord, ops...))
}

// Lane returns the lane that writes a Space at present, for questions about its health.
func (w *SharedWriter) Lane(space string) *FencedWriter {
	if !w.sharded.Load() {
		return w.first.FencedWriter
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.laneOf(space).FencedWriter
}

// Worst returns a lane that refuses messages, or else one that is full, or else any.
func (w *SharedWriter) Worst() *Writer {
	worst := w.first
	for _, l := range *w.all.Load() {
		if l.Refuses() {
			return l.Base()
		}
		if l.AtLimit() {
			worst = l
		}
	}
	return worst.Base()
}

// Refusing returns the lanes for which RefusesMore is true.
func (w *SharedWriter) Refusing() (list []*Writer) {
	for _, l := range *w.all.Load() {
		if l.RefusesMore() {
			list = append(list, l.Base())
		}
	}
	return list
}

// Await makes a wait for the changes so far.
func (w *SharedWriter) Await(a *ack.Pending, wait Wait) {
	if wait.Sync {
		a.Add()
		a = w.thenSync(a, wait)
		defer a.Finish(packets.Success)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, l := range w.busyLanes(make([]*lane, 0, fewLanes), wait.Spaces) {
		a.Add()
		l.addWaiter(a, wait)
	}
}

// Enqueue finishes one count of a, on another goroutine, when Await would end.
func (w *SharedWriter) Enqueue(a *ack.Pending, wait Wait) {
	if wait.Sync {
		a = w.thenSync(a, wait)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.enqueue(a, wait)
}

// enqueue is Enqueue without Wait.Sync. The caller holds mu.
func (w *SharedWriter) enqueue(a *ack.Pending, wait Wait) {
	last := w.first
	busy := w.busyLanes(make([]*lane, 0, fewLanes), wait.Spaces)
	for i, l := range busy {
		last = l
		if i < len(busy)-1 {
			a.Add()
			l.addWaiter(a, wait)
		}
	}
	last.addWaiter(a, wait)
}

// fewLanes is how many lanes a wait finds without an allocation.
const fewLanes = 8

// busyLanes appends the lanes that have incomplete changes of some Spaces, or of any if spaces is
// nil. The caller holds mu.
func (w *SharedWriter) busyLanes(list []*lane, spaces []string) []*lane {
	if spaces == nil || !w.sharded.Load() {
		for _, l := range *w.all.Load() {
			if l.isBusy() {
				list = append(list, l)
			}
		}
		return list
	}
	for _, space := range spaces {
		if p := w.pins[space]; p != nil && !p.isComplete() && !slices.Contains(list, p.lane) {
			list = append(list, p.lane)
		}
	}
	return list
}

// Flush returns when the changes so far are stored: those of some Spaces, or all.
func (w *SharedWriter) Flush(ctx context.Context, spaces ...string) error {
	return ack.Await(ctx, func(a *ack.Pending) { w.Await(a, Wait{Spaces: spaces}) })
}

// Throttle is Writer.Throttle for all lanes. A lane that is full because its shard fails refuses
// messages, so only one that is slow makes it wait.
func (w *SharedWriter) Throttle(ctx context.Context) {
	for _, l := range *w.all.Load() {
		l.Throttle(ctx)
	}
}

// Reserve is Writer.Reserve. The space counts for the first lane, since the caller does not know
// its shards yet.
func (w *SharedWriter) Reserve(ctx context.Context, bytes int) error {
	if w.sharded.Load() {
		w.Throttle(ctx)
	}
	return w.first.Reserve(ctx, bytes)
}

// Release is Writer.Release.
func (w *SharedWriter) Release(bytes int) { w.first.Release(bytes) }

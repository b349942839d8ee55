package persist

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Retained messages, wills, delivery locks, bans and tables belong to no session. All nodes have
// them in memory, in the order of the log. If the nodes share a store, one node, the mirror
// writer, also writes them there in that order, so that a new cluster can restore them. The
// replicated log chooses the mirror writer. Each mirror writer has a greater Fence than the
// previous one, and first brings the store up to date. The publisher of a QoS 1 or 2 message gets
// its acknowledgement when the mirror writer has written the message, and a client with a will gets
// its CONNACK when the mirror writer has written that.
//
//	Space "client-wills"  key ClientID → the client's wills that are not over; see package fsm
//	Space "awards"        message → its delivery lock; see fsm.DeliveryLock

// Mirror writes what belongs to no session to the shared store, if this node is the mirror writer.
type Mirror struct {
	member   *membership.Member
	shared   *kv.SharedWriter // nil if the nodes share no store
	retained *retain.Store
	bans     *bans.List
	tables   *table.State
	now      func() int64 // the time of the cluster, in Unix nanoseconds

	mu    sync.Mutex // makes changes and their writes happen in the same order
	fence kv.Fence   // zero while this node is not the mirror writer
	ready bool       // the store is up to date
	// missed counts changes that were not written because the store fails and too many changes are
	// pending. When the store works again, it is brought up to date.
	missed int
	index  uint64 // log index of the last change
	wake   chan struct{}

	// stuck is set while the store could not be brought up to date.
	stuck atomic.Bool

	canaries canaries

	// waits has those who wait, by Space, so that they do not wait for the shards of other Spaces.
	waits map[string]*syncx.Batcher[indexWaiter]
}

// spaces are those that the mirror writer writes.
var spaces = []string{
	kv.SpaceRetained, kv.SpaceBans, kv.SpaceTables, kv.SpaceClientWills, kv.SpaceDeliveryLocks,
}

// indexWaiter waits until the changes up to a log index are written.
type indexWaiter struct {
	index uint64
	then  func(error)
}

const (
	pollInterval = 20 * time.Millisecond
	waitTimeout  = 10 * time.Second
)

var errWriterBehind = errors.New("shoal: too much waits to be written to the store")

// ErrUnavailable means that the mirror writer cannot reach the shared store.
var ErrUnavailable = errors.New("shoal: the node that writes to the store what belongs to all " +
	"cannot reach it")

var errNotWriter = errors.New("shoal: this node does not write to the store what belongs to all")

// CheckRole checks whether this node is the mirror writer. It is called on Apply's goroutine.
func (w *Mirror) CheckRole() {
	if w.shared == nil {
		return
	}
	var fence kv.Fence
	if c := w.member.State().Store(); c.Restored && c.MirrorWriter == w.member.Name() &&
		w.member.IsUp() {
		generation := fsm.GenerationOf(w.member.State().Epoch())
		fence = kv.Fence{Epoch: fsm.FirstEpochOf(generation), Step: c.Since}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fence != fence {
		w.fence = fence
		w.ready = false
	}
	w.notify() // a failed node may not have deleted sessions that have ended
}

// Pause stops writing until the next CheckRole, because the state of this node is being replaced.
// After that, the store is brought up to date.
func (w *Mirror) Pause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fence = kv.Fence{}
	w.ready = false
}

// Apply makes a change in memory, and, on the mirror writer, writes the Ops that it returns.
func (w *Mirror) Apply(change func() []kv.Op) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.write(change())
}

// expired deletes the retained message of a topic from the store, unless there is one.
func (w *Mirror) expired(topic string) {
	w.Apply(func() []kv.Op {
		if _, known := w.retained.Get(topic); known {
			return nil
		}
		return []kv.Op{{Space: kv.SpaceRetained, Key: []byte(topic)}}
	})
}

// write writes ops if this node is the mirror writer. The caller holds w.mu.
func (w *Mirror) write(ops []kv.Op) {
	if w.fence == (kv.Fence{}) || len(ops) == 0 {
		return
	}
	if w.shared.Lane(ops[0].Space).Full() {
		w.missed++
		w.scheduleResync()
		return
	}
	w.shared.Write(ops[0].Space, w.fence, nil, ops...)
}

// scheduleResync marks the mirror as stale and wakes the writer. The caller holds w.mu.
func (w *Mirror) scheduleResync() {
	w.ready = false
	w.notify()
}

// notify makes run look at the store.
func (w *Mirror) notify() {
	syncx.Notify(w.wake)
}

// Advance records the log index of a change.
func (w *Mirror) Advance(index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.index = index
}

// LastIndex returns the log index of the last change.
func (w *Mirror) LastIndex() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.index
}

// run brings the store up to date, whenever this node has become the mirror writer or has missed
// changes.
func (w *Mirror) run() {
	ctx := w.member.Context()
	for syncx.Await(ctx, w.wake) == nil {
		for logged := false; ctx.Err() == nil; logged = true {
			err := w.resync(ctx)
			w.stuck.Store(err != nil && !errors.Is(err, errNotWriter) && !w.isReady())
			if err == nil {
				break
			}
			log := w.member.Log().With("node", w.member.Name(), "error", err)
			switch {
			case logged:
			case w.isReady():
				log.Warn("cannot look for ended sessions in the store; retrying")
			default:
				log.Warn("cannot write retained messages and bans to the store; retrying")
			}
			syncx.Sleep(ctx, time.Second)
		}
	}
}

// isBehind reports whether this node is the mirror writer, and must bring the store up to date.
func (w *Mirror) isBehind() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.fence != (kv.Fence{}) && !w.ready
}

func (w *Mirror) isReady() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ready
}

// Wills returns the stored form of a client's wills, nil if there are none.
func (w *Mirror) Wills(clientID string) []byte {
	wills := w.member.State().Wills(clientID)
	if wills == nil {
		return nil
	}
	return append(record.New(), wills...)
}

// NewMirror returns the Mirror of a node. If log is nil, it only makes the changes in memory.
func NewMirror(n *membership.Member, log *kv.SharedWriter, messages *retain.Store,
	banned *bans.List, tables *table.State, now func() int64,
) *Mirror {
	w := &Mirror{
		member: n, shared: log, retained: messages, bans: banned, tables: tables, now: now,
		wake: make(chan struct{}, 1), waits: make(map[string]*syncx.Batcher[indexWaiter]),
	}
	for _, space := range spaces {
		w.waits[space] = syncx.NewBatcher[indexWaiter]()
	}
	messages.OnExpired(w.expired)
	return w
}

// Start starts the goroutines, which run until the node stops.
func (w *Mirror) Start(rewriteSessions Rewriter) {
	w.member.Spawn(w.run)
	for _, space := range spaces {
		w.member.Spawn(func() { w.runWaits(space) })
	}
	w.member.Spawn(func() { w.runCanaries(rewriteSessions) })
}

// DeliveryLock returns the stored form of a delivery lock by its key, nil if there is none.
func (w *Mirror) DeliveryLock(key string) []byte {
	var a fsm.DeliveryLock
	locked := len(key) == len(a.Message)
	if locked {
		a.Message = fsm.Digest([]byte(key))
		a.Holder, locked = w.member.State().LockHolder(a.Message)
	}
	if !locked {
		return nil
	}
	return a.Append(record.New())
}

// lockedKeys returns the keys of all delivery locks.
func (w *Mirror) lockedKeys() (keys []string) {
	for _, m := range w.member.State().LockedMessages() {
		keys = append(keys, string(m[:]))
	}
	return keys
}

package mirror

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/admission"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/retain"
	"github.com/shoalmq/shoal/internal/syncx"
)

// Retained messages, wills, awards and bans belong to no session. All nodes have them in memory, in
// the order of the replicated log. If the nodes share a store, one node, the keeper, also writes
// them there in that order, so that a new cluster can restore them. The replicated log chooses the
// keeper. Each keeper has a greater Fence than the previous one, and first brings the store up to
// date. The publisher of a QoS 1 or 2 message gets its acknowledgement when the keeper has
// written the message, and a client with a will gets its CONNACK when the keeper has written that.
//
//	Space "client-wills"  key ClientID → the client's wills that are not over; see package fsm
//	Space "awards"        see award.go

// Writer writes what belongs to no session to the shared store, if it is this node's turn.
type Writer struct {
	n        *membership.Member
	log      *kv.FencedWriter // nil if the nodes share no store
	retained *retain.Store
	bans     *admission.BanList
	now      func() int64 // the time of the cluster, in Unix nanoseconds

	mu    sync.Mutex // makes changes and their writes happen in the same order
	fence kv.Fence   // zero while this node is not the keeper
	ready bool       // the store is up to date
	// missed counts changes that were not written because the store fails and the journal is
	// full. When the store works again, it is brought up to date.
	missed int
	index  uint64 // log index of the last change
	wake   chan struct{}

	// stuck is set while the store could not be brought up to date.
	stuck atomic.Bool

	// canaryAt is when this node last wrote its sign, in Unix nanoseconds.
	canaryAt atomic.Int64

	waits *syncx.Batcher[indexWaiter]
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

// ErrUnavailable is the error of a keeper that cannot write to the store.
var ErrUnavailable = errors.New("shoal: the node that writes to the store what belongs to all cannot reach it")

var errNotWriter = errors.New("shoal: this node does not write to the store what belongs to all")

// CheckRole checks whether this node is the keeper. It is called on Apply's goroutine.
func (k *Writer) CheckRole() {
	if k.log == nil {
		return
	}
	var fence kv.Fence
	if c := k.n.State().Store(); c.Restored && c.MirrorWriter == k.n.Name() && k.n.IsUp() {
		generation := fsm.GenerationOf(k.n.State().Epoch())
		fence = kv.Fence{Epoch: fsm.FirstEpochOf(generation), Step: c.Since}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fence != fence {
		k.fence, k.ready = fence, false
	}
	k.notify() // a lost node may not have deleted sessions that have ended
}

// Pause stops writing until the next turn, because the state of this node is being replaced.
// After that, the store is brought up to date.
func (k *Writer) Pause() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fence, k.ready = kv.Fence{}, false
}

// Apply makes a change in memory, and, on the keeper, writes the Ops that it returns.
func (k *Writer) Apply(change func() []kv.Op) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.write(change())
}

// expired deletes the retained message of a topic from the store, unless there is one.
func (k *Writer) expired(topic string) {
	k.Apply(func() []kv.Op {
		if _, known := k.retained.Get(topic); known {
			return nil
		}
		return []kv.Op{{Space: kv.SpaceRetained, Key: []byte(topic)}}
	})
}

// write writes ops if this node is the keeper. The caller holds k.mu.
func (k *Writer) write(ops []kv.Op) {
	if k.fence == (kv.Fence{}) || len(ops) == 0 {
		return
	}
	log := k.log
	if log.Full() {
		k.missed++
		k.scheduleResync()
		return
	}
	log.Write(ops[0].Space, k.fence, nil, ops...)
}

// scheduleResync makes run bring the store up to date. The caller holds k.mu.
func (k *Writer) scheduleResync() {
	k.ready = false
	k.notify()
}

// notify makes run look at the store.
func (k *Writer) notify() {
	syncx.Notify(k.wake)
}

// Advance records the log index of a change.
func (k *Writer) Advance(index uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.index = index
}

// LastIndex returns the log index of the last change.
func (k *Writer) LastIndex() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.index
}

// run brings the store up to date, whenever this node has become the keeper or has missed
// changes.
func (k *Writer) run() {
	life := k.n.Context()
	for {
		select {
		case <-k.wake:
		case <-life.Done():
			return
		}
		for life.Err() == nil {
			err := k.resync(life)
			k.stuck.Store(err != nil && !errors.Is(err, errNotWriter))
			if err == nil {
				break
			}
			k.n.Log().Warn("cannot write retained messages and bans to the store; retrying", "node", k.n.Name(), "error", err)
			syncx.Sleep(life, time.Second)
		}
	}
}

// Wills returns the stored form of a client's wills, nil if there are none.
func (k *Writer) Wills(clientID string) []byte {
	wills := k.n.State().Wills(clientID)
	if wills == nil {
		return nil
	}
	return append(record.New(), wills...)
}

// NewWriter returns the keeper of a node. If log is nil, it only makes the changes in memory.
func NewWriter(n *membership.Member, log *kv.FencedWriter, messages *retain.Store, banned *admission.BanList, now func() int64) *Writer {
	k := &Writer{
		n: n, log: log, retained: messages, bans: banned, now: now,
		wake: make(chan struct{}, 1), waits: syncx.NewBatcher[indexWaiter](),
	}
	messages.OnExpired(k.expired)
	return k
}

// Start starts the goroutines, which run until the node stops. If the store loses data,
// rewriteSessions is called to write the sessions of this node again, and returns their number.
func (k *Writer) Start(rewriteSessions func(context.Context) (int, error)) {
	k.n.Spawn(k.run)
	k.n.Spawn(k.runWaits)
	k.n.Spawn(func() { k.runCanary(rewriteSessions) })
}

// DeliveryLock returns the stored form of an award by its key, nil if there is none.
func (k *Writer) DeliveryLock(key string) []byte {
	var a fsm.DeliveryLock
	taken := len(key) == len(a.Message)
	if taken {
		a.Message = fsm.Digest([]byte(key))
		a.Holder, taken = k.n.State().LockHolder(a.Message)
	}
	if !taken {
		return nil
	}
	return a.Append(record.New())
}

// lockedKeys returns the keys of all awards.
func (k *Writer) lockedKeys() (keys []string) {
	for _, m := range k.n.State().LockedMessages() {
		keys = append(keys, string(m[:]))
	}
	return keys
}

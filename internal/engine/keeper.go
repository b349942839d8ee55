package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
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

const spaceClientWills = "client-wills"

// keeper writes what belongs to no session to the shared store, if it is this node's turn.
type keeper struct {
	n        *member
	log      *commonLog // nil if the nodes share no store
	retained *retained
	bans     *bans
	now      func() int64 // the time of the cluster, in Unix nanoseconds

	mu    sync.Mutex // makes changes and their writes happen in the same order
	fence Fence      // zero while this node is not the keeper
	ready bool       // the store is up to date
	// missed counts changes that were not written because the store fails and the journal is
	// full. When the store works again, it is brought up to date.
	missed int
	index  uint64 // log index of the last change
	wake   chan struct{}

	// stuck is set while the store could not be brought up to date.
	stuck atomic.Bool

	// signed is when this node last wrote its sign, in Unix nanoseconds.
	signed atomic.Int64

	waits *batcher[keeperWait]
}

// keeperWait waits until the changes up to a log index are written.
type keeperWait struct {
	index uint64
	then  func(error)
}

const (
	keeperLook    = 20 * time.Millisecond
	keeperTimeout = 10 * time.Second
)

var errKeeperBehind = errors.New("shoal: too much waits to be written to the store")

// errKeeperFails is the error of a keeper that cannot write to the store.
var errKeeperFails = errors.New("shoal: the node that writes to the store what belongs to all cannot reach it")

var errNotKeeper = errors.New("shoal: this node does not write to the store what belongs to all")

// turn checks whether this node is the keeper. It is called on Apply's goroutine.
func (k *keeper) turn() {
	if k.log == nil {
		return
	}
	var fence Fence
	if c := k.n.state.Store(); c.Restored && c.Keeper == k.n.name() && k.n.isUp() {
		generation := fsm.GenerationOf(k.n.state.Epoch())
		fence = Fence{Epoch: fsm.FirstEpochOf(generation), Step: c.Since}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fence != fence {
		k.fence, k.ready = fence, false
	}
	k.stir() // a lost node may not have deleted sessions that have ended
}

// pause stops writing until the next turn, because the state of this node is being replaced.
// After that, the store is brought up to date.
func (k *keeper) pause() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fence, k.ready = Fence{}, false
}

// keep makes a change in memory, and, on the keeper, writes the Ops that it returns.
func (k *keeper) keep(change func() []Op) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.write(change())
}

// expired deletes the retained message of a topic from the store, unless there is one.
func (k *keeper) expired(topic string) {
	k.keep(func() []Op {
		if _, known := k.retained.get(topic); known {
			return nil
		}
		return []Op{{Space: spaceRetained, Key: []byte(topic)}}
	})
}

// write writes ops if this node is the keeper. The caller holds k.mu.
func (k *keeper) write(ops []Op) {
	if k.fence == (Fence{}) || len(ops) == 0 {
		return
	}
	log := k.log
	if log.full() {
		k.missed++
		k.levelAgain()
		return
	}
	log.write(ops[0].Space, k.fence, nil, ops...)
}

// levelAgain makes run bring the store up to date. The caller holds k.mu.
func (k *keeper) levelAgain() {
	k.ready = false
	k.stir()
}

// stir makes run look at the store.
func (k *keeper) stir() {
	notify(k.wake)
}

// reach records the log index of a change.
func (k *keeper) reach(index uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.index = index
}

// reached returns the log index of the last change.
func (k *keeper) reached() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.index
}

// run brings the store up to date, whenever this node has become the keeper or has missed
// changes.
func (k *keeper) run() {
	life := k.n.life
	for {
		select {
		case <-k.wake:
		case <-life.Done():
			return
		}
		for life.Err() == nil {
			err := k.level(life)
			k.stuck.Store(err != nil && !errors.Is(err, errNotKeeper))
			if err == nil {
				break
			}
			k.n.log.Warn("cannot write retained messages and bans to the store; retrying", "node", k.n.name(), "error", err)
			sleep(life, time.Second)
		}
	}
}

// levelAll writes the retained messages, wills, awards and bans that differ to the store.
func (k *keeper) levelAll(ctx context.Context) error {
	k.mu.Lock()
	fence, missed := k.fence, k.missed
	k.mu.Unlock()
	first, cancel := context.WithTimeout(ctx, storePatience)
	stale, err := k.log.store.CommitFenced(first, nil, map[string]Fence{
		spaceRetained:    fence,
		spaceBans:        fence,
		spaceClientWills: fence,
		spaceAwards:      fence,
	})
	cancel()
	if err != nil {
		return err
	}
	if len(stale) > 0 {
		// this node has not yet learned that there is a new keeper
		return fmt.Errorf("%w any more", errNotKeeper)
	}
	retained := func(key string) []byte {
		m, ok := k.retained.get(key)
		if !ok || m.Expired(k.now()) {
			return nil
		}
		return record.AppendMessage(record.New(), m)
	}
	if err := k.levelSpace(ctx, spaceRetained, fence, k.topics(), retained); err != nil {
		return err
	}
	err = k.levelSpace(ctx, spaceClientWills, fence, k.n.state.ClientsWithWills(), k.wills)
	if err != nil {
		return err
	}
	if err := k.levelSpace(ctx, spaceAwards, fence, k.awarded(), k.award); err != nil {
		return err
	}
	var keys []string
	for _, ban := range k.bans.whole() {
		keys = append(keys, string(ban.op(false).Key))
	}
	if err := k.levelSpace(ctx, spaceBans, fence, keys, k.bans.stored); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.missed != missed {
		return errKeeperBehind
	}
	k.ready = k.ready || k.fence == fence
	return nil
}

// wills returns the stored form of a client's wills, nil if there are none.
func (k *keeper) wills(clientID string) []byte {
	wills := k.n.state.Wills(clientID)
	if wills == nil {
		return nil
	}
	return append(record.New(), wills...)
}

// topics returns the topics of all retained messages.
func (k *keeper) topics() (names []string) {
	for _, m := range k.retained.all {
		names = append(names, m.TopicName)
	}
	return names
}

// levelSpace brings a Space up to date. now returns the present value for a key, or nil; keys are
// all present keys. Changes that happen meanwhile are written as usual.
func (k *keeper) levelSpace(ctx context.Context, space string, fence Fence, keys []string,
	now func(key string) []byte,
) error {
	level := func(key string, there []byte) {
		k.log.admit(ctx)
		k.mu.Lock()
		defer k.mu.Unlock()
		if want := now(key); k.fence == fence && !bytes.Equal(want, there) {
			k.write([]Op{{Space: space, Key: []byte(key), Value: want}})
		}
	}
	seen := make(map[string]struct{})
	err := k.log.store.Scan(ctx, space, nil, func(key, value []byte) error {
		seen[string(key)] = struct{}{}
		level(string(key), value)
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range keys {
		if _, was := seen[key]; !was {
			level(key, nil)
		}
	}
	return nil
}

// await calls then, on another goroutine, when the keeper has written the changes up to a log
// index.
func (k *keeper) await(index uint64, then func(error)) { k.waits.add(keeperWait{index, then}) }

// runWaits asks the keeper, once for all who wait.
func (k *keeper) runWaits() {
	for k.waits.wait(k.n.life) {
		k.finish(nil)
	}
	k.finish(ErrClosed)
}

func (k *keeper) finish(err error) {
	waits := k.waits.take()
	if len(waits) == 0 {
		return
	}
	if err == nil {
		index := uint64(0)
		for _, w := range waits {
			index = max(index, w.index)
		}
		ctx, cancel := context.WithTimeout(k.n.life, keeperTimeout)
		err = k.askKeeper(ctx, index)
		cancel()
	}
	for _, w := range waits {
		w.then(err)
	}
}

// newKeeper returns the keeper of a node. If log is nil, it only makes the changes in memory.
func newKeeper(n *member, log *commonLog, messages *retained, banned *bans, now func() int64) *keeper {
	k := &keeper{
		n: n, log: log, retained: messages, bans: banned, now: now,
		wake: make(chan struct{}, 1), waits: newBatcher[keeperWait](),
	}
	messages.onExpired(k.expired)
	return k
}

// start starts the goroutines, which run until the node stops. If the store loses data,
// rewriteSessions is called to write the sessions of this node again, and returns their number.
func (k *keeper) start(rewriteSessions func(context.Context) (int, error)) {
	k.n.spawn(k.run)
	k.n.spawn(k.runWaits)
	k.n.spawn(func() { k.watchStore(rewriteSessions) })
}

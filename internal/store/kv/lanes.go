package kv

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// A Space changes its shard when slots are moved, and when a replica takes over. The store finds
// the new shard by itself, so the old lane may go on writing the Space for a while. But the Space
// would share the health of the wrong shard. So each lane checks its Spaces once a second, and
// before it counts a commit as failed. It gives those of other shards to their lanes, together with
// their waiters. It does so between two of its commits, so no Space is in two commits at once.

// lane is the FencedWriter of one shard.
type lane struct {
	*FencedWriter
	shard string
	stop  func() // nil for the first lane
	// silent is set while the shard does not answer the check for lost data.
	silent atomic.Bool
	// unsynced is set from a sync that fails until one succeeds, or nobody waits for one.
	unsynced atomic.Bool
	pinned   []*pin // guarded by SharedWriter.mu
}

// pin keeps a Space in a lane, at least until its changes there are complete.
type pin struct {
	space string
	lane  *lane
	last  uint64 // the number of its last change in that lane
}

func (p *pin) isComplete() bool { return p.last <= p.lane.completed.Load() }

// laneInterval is the time between two checks of a lane's Spaces.
const laneInterval = time.Second

// laneDelay is how long the changes that nobody waits for collect in a lane; see lazy.go. Each of
// them would otherwise have a commit of its own, and no acknowledgement could linger.
const laneDelay = 50 * time.Millisecond

// Run commits changes until ctx ends, and then once more.
func (w *SharedWriter) Run(ctx context.Context) {
	w.first.relocateDue.Store(true)
	w.running.Go(func() { w.first.Run(w.life) })
	tick := time.NewTicker(laneInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-tick.C:
			w.updateLanes()
		case <-ctx.Done():
		}
	}
	w.mu.Lock()
	w.stopped = true
	w.mu.Unlock()
	w.stop()
	w.running.Wait()
}

// Shards returns the names of the store's shards, or nil if it has none.
func (w *SharedWriter) Shards() []string {
	if w.shards == nil {
		return nil
	}
	return w.shards.Shards()
}

// ShardOf returns the name of the shard that has a Space, or "" if the store has none.
func (w *SharedWriter) ShardOf(space string) string {
	if w.shards == nil {
		return ""
	}
	return w.shards.ShardOf(space)
}

// updateLanes gives each shard a lane, ends the lanes that are no longer needed, and makes the
// others check their Spaces.
func (w *SharedWriter) updateLanes() {
	shards := w.Shards()
	if len(shards) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, shard := range shards {
		w.laneNamed(shard)
	}
	for shard, l := range w.lanes {
		if l != w.first && !slices.Contains(shards, shard) && l.isUnused() {
			l.stop()
			delete(w.lanes, shard)
			continue
		}
		l.relocateDue.Store(true)
		l.signal()
	}
	w.listLanes()
}

// isUnused reports whether nothing refers to a lane. The caller holds SharedWriter.mu.
func (l *lane) isUnused() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.pinned) == 0 && len(l.waiters) == 0 && l.settling.isEmpty()
}

// laneOf returns the lane for the next change of a Space. The caller holds mu.
func (w *SharedWriter) laneOf(space string) *lane {
	if !w.sharded.Load() {
		return w.first
	}
	if p := w.pins[space]; p != nil {
		return p.lane
	}
	return w.laneNamed(w.shards.ShardOf(space))
}

// laneNamed returns the lane of a shard, and starts it if there is none. The caller holds mu.
func (w *SharedWriter) laneNamed(shard string) *lane {
	if l := w.lanes[shard]; l != nil {
		return l
	}
	if w.stopped {
		return w.first
	}
	like := w.first
	writer := NewFencedWriter(like.store, like.log.With("shard", shard), like.stale,
		like.proposeDedup)
	writer.CommitTime = like.CommitTime
	writer.Gate = like.Gate
	writer.InDoubt = like.InDoubt
	writer.teller = shardTeller{w.shards, shard}
	writer.SetDelay(laneDelay)
	l := w.addLane(shard, writer)
	ctx, stop := context.WithCancel(w.life)
	l.stop = stop
	w.running.Go(func() { l.Run(ctx) })
	return l
}

// addLane adds the lane of a shard. The caller holds mu.
func (w *SharedWriter) addLane(shard string, writer *FencedWriter) *lane {
	l := &lane{FencedWriter: writer, shard: shard}
	l.relocate = func(ctx context.Context) bool { return w.relocate(ctx, l) }
	l.settling.then = w.Enqueue
	w.lanes[shard] = l
	w.listLanes()
	return l
}

// listLanes updates the field all. The caller holds mu.
func (w *SharedWriter) listLanes() {
	all := slices.SortedFunc(maps.Values(w.lanes), func(a, b *lane) int {
		return strings.Compare(a.shard, b.shard)
	})
	w.all.Store(&all)
}

// shardTeller is the FullTeller of one shard.
type shardTeller struct {
	store ShardedStorage
	shard string
}

func (t shardTeller) Full(ctx context.Context) bool { return t.store.ShardFull(ctx, t.shard) }

// pin records that a lane has a change of a Space with a number. The caller holds mu.
func (w *SharedWriter) pin(space string, l *lane, number uint64) {
	p := w.pins[space]
	if p == nil || p.lane != l {
		p = &pin{space: space, lane: l}
		w.pins[space] = p
		l.pinned = append(l.pinned, p)
	}
	p.last = number
}

// relocate gives the Spaces of other shards to their lanes, and reports whether there were changes
// among them. Only the goroutine of from calls it, between its commits.
func (w *SharedWriter) relocate(ctx context.Context, from *lane) (moved bool) {
	if ctx.Err() != nil || len(w.Shards()) == 0 || w.checkSpaces(from) {
		return false
	}
	// The next lane would not wait for the deduplication records of this one's commits.
	if ack.Await(ctx, from.afterCommit) != nil && ctx.Err() != nil {
		return false
	}
	tell := func() {}
	defer func() { tell() }()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return false // the other lanes may have ended
	}
	begins := !w.sharded.Swap(true)
	if begins {
		from.teller = nil // it tells of all shards
		from.atLimit.Store(false)
	}
	shards := make(map[string]string) // the store may change its answer meanwhile
	units, waiters, tell := from.takeAway(func(space string) bool {
		if _, known := shards[space]; !known {
			shards[space] = w.shards.ShardOf(space)
		}
		return begins || shards[space] != from.shard
	})
	for i := range units {
		u := &units[i]
		to := w.laneNamed(shards[u.space])
		w.pin(u.space, to, to.addUnit(*u))
	}
	from.pinned = slices.DeleteFunc(from.pinned, func(p *pin) bool { return w.pins[p.space] != p })
	for _, wt := range waiters {
		w.enqueue(wt.a, Wait{Spaces: wt.spaces, DespiteFailure: wt.survivesFailure})
	}
	return len(units) > 0
}

// checkSpaces removes the pins of a lane that are no longer needed, passes on the waits for commits
// to settle on other shards, and reports whether all its changes are in the right lane.
func (w *SharedWriter) checkSpaces(l *lane) (right bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	isOther := func(space string) bool { return w.shards.ShardOf(space) != l.shard }
	right = w.sharded.Load()
	l.pinned = slices.DeleteFunc(l.pinned, func(p *pin) bool {
		if !p.isComplete() {
			right = right && !isOther(p.space)
			return false
		}
		delete(w.pins, p.space)
		return true
	})
	for _, s := range l.settling.takeAway(isOther) {
		w.laneNamed(w.shards.ShardOf(s.space)).settling.add(s.space, s.a)
	}
	return right
}

// takeAway removes the changes of some Spaces, and all waiters. If no change is left, the store no
// longer counts as failing, since no commit would show that it works. The caller must call tell
// when it holds no lock.
func (w *Writer) takeAway(leaves func(space string) bool) (units []unit, waiters []waiter,
	tell func(),
) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.units = slices.DeleteFunc(w.units, func(u unit) bool {
		if !leaves(u.space) {
			return false
		}
		units = append(units, u)
		w.bytes -= u.bytes
		return true
	})
	waiters = w.waiters
	w.waiters = nil
	w.survivors = 0
	tell = func() {}
	if len(w.units) == 0 {
		tell = w.health.works()
	}
	w.notifyRoom()
	return units, waiters, tell
}

// EnqueueSettled is Enqueue despite failure for one Space, but also waits until its commit has
// settled; see settle.go.
func (w *SharedWriter) EnqueueSettled(a *ack.Pending, space string) {
	w.Enqueue(ack.NewPending(func(code packets.ReasonCode) {
		if code.IsError() {
			a.Finish(code)
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.laneOf(space).settling.add(space, a)
	}), Wait{Spaces: []string{space}, DespiteFailure: true})
}

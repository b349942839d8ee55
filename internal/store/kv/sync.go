package kv

import (
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// A wait with Wait.Sync first waits for its commits, and then for a call of Syncer.Sync that starts
// after them. These calls run beside the commits, one at a time for each shard, so that messages
// with a weaker durability do not wait for a disk.

// syncWait waits for the next sync of a shard.
type syncWait struct {
	a     *ack.Pending
	wait  Wait
	since time.Time
}

// thenSync returns what to wait with for the commits. It finishes one count of a after the sync.
func (w *SharedWriter) thenSync(a *ack.Pending, wait Wait) *ack.Pending {
	if _, ok := w.Store().(Syncer); !ok {
		return a
	}
	committed := ack.NewPending(func(code packets.ReasonCode) {
		if code.IsError() {
			a.Finish(code)
			return
		}
		w.addSyncWait(syncWait{a, wait, time.Now()})
	})
	committed.SetLinger(a.Linger())
	return committed
}

// addSyncWait finishes one count of s.a when all shards of its Spaces are synced.
func (w *SharedWriter) addSyncWait(s syncWait) {
	var shards []string
	for _, space := range s.wait.Spaces {
		if shard := w.ShardOf(space); !slices.Contains(shards, shard) {
			shards = append(shards, shard)
		}
	}
	if shards == nil {
		shards = w.Shards()
		if shards == nil {
			shards = []string{""}
		}
	}
	code := packets.ServerShuttingDown
	defer func() { s.a.Finish(code) }()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return
	}
	code = packets.Success
	for _, shard := range shards {
		waits, runs := w.syncing[shard]
		s.a.Add()
		w.syncing[shard] = append(waits, s)
		if !runs {
			w.running.Go(func() { w.runSyncs(shard) })
		}
	}
}

// runSyncs syncs a shard until nobody waits for it.
func (w *SharedWriter) runSyncs(shard string) {
	for waits := w.takeSyncWaits(shard); len(waits) > 0; waits = w.takeSyncWaits(shard) {
		ctx, cancel := context.WithTimeout(w.life, FailureTimeout)
		err := w.Store().(Syncer).Sync(ctx, shard)
		cancel()
		if l := w.existing(shard); l != nil {
			l.unsynced.Store(err != nil)
		}
		if err != nil {
			w.logSyncFailure(shard, err)
			syncx.Sleep(w.life, RetryInterval)
		}
		for _, s := range waits {
			switch {
			case err == nil:
				s.a.Finish(packets.Success)
			case s.wait.DespiteFailure || time.Since(s.since) < FailureTimeout:
				w.addSyncWait(s) // its Spaces may have another shard now
			default:
				s.a.Finish(packets.ImplementationSpecificError)
			}
		}
	}
}

// logSyncFailure does not repeat itself soon, since a sync is tried several times a second.
func (w *SharedWriter) logSyncFailure(shard string, err error) {
	w.mu.Lock()
	due := !w.stopped && w.syncWarning.Due(stablePeriod)
	w.mu.Unlock()
	if due {
		w.first.log.Error("the store does not confirm that its data is on disk; messages with the "+
			"durability fsync wait, and are then refused", "shard", shard, "error", err)
	}
}

// takeSyncWaits returns those who wait for a shard. If there are none, runSyncs must return.
func (w *SharedWriter) takeSyncWaits(shard string) []syncWait {
	w.mu.Lock()
	defer w.mu.Unlock()
	waits := w.syncing[shard]
	w.syncing[shard] = nil
	if len(waits) == 0 {
		delete(w.syncing, shard)
		if l := w.lanes[shard]; l != nil {
			l.unsynced.Store(false)
		}
	}
	return waits
}

package persist

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A shared store can lose its data and continue to work: it may have been emptied, or restarted
// with an empty disk or an old backup. The nodes still have their sessions in memory, except for
// backlogs that have settled (kv/settle.go), and everything else in the replicated log. They write
// all that again.
//
// To notice this, every node writes a canary into the store, a number that grows, and checks every
// second whether it is there. If it is missing, or is older than the last number that the store has
// confirmed, the store has lost data. The last writes may be missing if the server has restarted,
// or if a replica has taken over; see kv.RunTeller. That is no loss, since they have not settled.
//
//	Space "sign/NAME"  key "s" → the run of the node, number
//
// The Spaces "sign-1/NAME", "sign-2/NAME" and so on are for further shards.

const (
	// canaryInterval is the time between two checks.
	canaryInterval = time.Second
	// unsettled is the number of canaries that are written before a change settles.
	unsettled = 2
	// fenceIncrement is added to a Fence that was too small because a clock was set back.
	fenceIncrement = 1 << 50
)

// The canary is written again and again. The marker is written only with the first canary, and
// after a loss: a canary alone could be written just after a loss, which would then go unnoticed.
var canaryKey, markerKey = []byte{'s'}, []byte{'m'}

// Rewriter writes the sessions of this node again that are on a shard, and returns their number.
type Rewriter func(ctx context.Context, shard string) (int, error)

// Canary checks the shard that has its Space for lost data; see canaries.go.
type Canary struct {
	writer          *Mirror
	rewriteSessions Rewriter
	surplus         atomic.Bool // another canary is on the same shard
	ended           atomic.Bool // watch has returned
	// asked makes watch check at once. It then closes the channel that it has received.
	asked chan chan struct{}

	space     string
	run       uint64
	term      uint64 // see Member.Term
	number    uint64 // of the last canary that was written
	confirmed uint64 // of the last canary that the store has confirmed
	fence     kv.Fence
	lost      bool   // the store has lost data that this node has not written again
	unflushed bool   // it has written the data again, and the store has not confirmed all of it
	knowsRun  bool   // restarted has had an answer
	raised    uint64 // see fsm.Store.Raised
}

// watch checks for lost data, and then writes the data of this node again, until the node stops or
// the canary is no longer needed.
func (c *Canary) watch() {
	n := c.writer.member
	for c.lost || !c.surplus.Load() {
		pause := canaryInterval
		if c.confirmed == 0 {
			pause = CanaryStartInterval // a loss before the first canary cannot be noticed
		}
		var checked chan struct{}
		select {
		case <-time.After(pause):
		case checked = <-c.asked:
		case <-n.Context().Done():
			return
		}
		if n.Serving() {
			c.check()
		}
		if checked != nil {
			close(checked)
		}
	}
	ctx, cancel := context.WithTimeout(n.Context(), kv.FailureTimeout)
	defer cancel()
	// If this fails, two small records stay until the Space is used again.
	_, _ = c.writer.shared.Store().CommitFenced(ctx, []kv.Op{{Space: c.space}},
		map[string]kv.Fence{c.space: c.fence})
}

// check checks for the last canary and writes the next one. After a loss, it then writes the data
// of this node again, so that the next call also notices a loss that happens meanwhile. Errors are
// ignored, since the next call tries again.
func (c *Canary) check() {
	ctx, cancel := context.WithTimeout(c.writer.member.Context(), kv.FailureTimeout)
	defer cancel()
	began := time.Now()
	shard := c.writer.shared.ShardOf(c.space)
	if term := c.writer.member.Term(); term != c.term && c.writer.member.FirstIndex() != 0 {
		c.term = term
		// The canary of an evicted disposable replica is deleted, with that time as the Fence.
		c.confirmed = 0
		c.fence.Epoch = max(c.fence.Epoch, uint64(began.UnixNano()))
	}
	behind := false      // the store lacks a confirmed write
	lostSettled := false // even one that may have left the memory of this node
	if c.confirmed > 0 {
		stored, err := c.stored(ctx)
		if err != nil {
			c.writer.shared.FoundSilent(shard)
			return
		}
		behind = stored < c.confirmed
		lostSettled = stored == 0 || stored+unsettled < c.confirmed
		if lostSettled {
			c.confirmed = 0
			c.lost = true
			c.log(shard).Error("THE STORE HAS LOST DATA: it was emptied, it restarted without " +
				"data that it had confirmed, or a replica that was behind has taken over. This " +
				"node writes its data again. Unless there was a failover, check that the store " +
				"keeps all data: CONFIG SET appendonly yes, maxmemory-policy noeviction")
		}
	}
	shard = c.writer.shared.ShardOf(c.space) // the reading may have followed the Space
	if (c.restarted(ctx, shard) || behind) && !c.lost {
		c.lost = true
		c.log(shard).Warn("the store has restarted, or another server has taken over. This node " +
			"writes its data again, since the last writes may be missing.")
	}
	if raised := c.writer.member.State().Store().Raised; raised != c.raised {
		// The cluster has taken the store back from another one, which may have changed anything.
		c.raised = raised
		c.lost = true
		lostSettled = lostSettled || c.confirmed > 0 // otherwise this node has joined since
	}
	if behind || lostSettled {
		c.writer.canaries.foundLoss(began, lostSettled)
	}
	c.number++
	store := c.writer.shared.Store()
	value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(record.New(), c.run),
		c.number)
	ops := []kv.Op{{Space: c.space, Key: canaryKey, Value: value}}
	if c.confirmed == 0 {
		ops = append(ops, kv.Op{Space: c.space, Key: markerKey, Value: value})
	}
	stale, err := store.CommitFenced(ctx, ops, map[string]kv.Fence{c.space: c.fence})
	switch {
	case err != nil:
		c.writer.shared.FoundSilent(shard)
	case len(stale) > 0:
		c.fence.Epoch += fenceIncrement
	default:
		c.confirmed = c.number
		c.writer.canaries.wrote(shard)
		if c.lost {
			c.lost = false
			c.unflushed = true
			c.rewrite(shard)
		}
		c.writer.shared.FoundIntact(shard, began)
		if c.isWhole(ctx) {
			c.writer.canaries.foundWhole(c.space, began)
		}
	}
}

// isWhole follows a check. It reports whether the store has confirmed all that was written again.
func (c *Canary) isWhole(ctx context.Context) bool {
	if c.unflushed {
		behind := c.writer.isBehind()
		c.unflushed = c.writer.shared.Lane(c.space).Flush(ctx) != nil || behind
	}
	return !c.unflushed
}

// restarted reports whether a server of a shard has started a new run since the last
// call.
func (c *Canary) restarted(ctx context.Context, shard string) bool {
	var runs []string
	store := c.writer.shared.Store()
	if sharded, ok := store.(kv.ShardedStorage); ok && shard != "" {
		if run, err := sharded.ShardRun(ctx, shard); err == nil && run != "" {
			runs = []string{run}
		}
	} else if teller, ok := store.(kv.RunTeller); ok {
		runs, _ = teller.Runs(ctx) // the next call tries again
	}
	is := c.writer.canaries.addRuns(runs) && c.knowsRun
	c.knowsRun = c.knowsRun || len(runs) > 0
	return is
}

// stored returns the number of the canary in the store, or 0 if that or the marker is missing.
func (c *Canary) stored(ctx context.Context) (canary uint64, err error) {
	hasMarker := false
	err = c.writer.shared.Store().Scan(ctx, c.space, nil, func(key, value []byte) error {
		r, err := record.Open(value)
		if err != nil {
			return err
		}
		run, number := r.Fixed64(), r.Fixed64()
		own := r.Err() == nil && run == c.run
		if bytes.Equal(key, markerKey) {
			hasMarker = own
		} else if own {
			canary = number
		}
		return nil
	})
	if !hasMarker {
		return 0, err
	}
	return canary, err
}

// rewrite writes the data of this node to a shard that has lost it.
func (c *Canary) rewrite(shard string) {
	w := c.writer
	count, err := c.rewriteSessions(w.member.Context(), shard)
	if err != nil {
		return
	}
	mirrors := slices.ContainsFunc(spaces, func(space string) bool {
		return w.shared.ShardOf(space) == shard
	})
	w.mu.Lock()
	mirrors = mirrors && w.fence != (kv.Fence{})
	if mirrors {
		w.scheduleResync()
	}
	w.mu.Unlock()
	w.notify() // the shard may have sessions again that have ended
	c.log(shard).Info("the store gets the data of this node again", "sessions", count,
		"retained_and_bans", mirrors)
}

// log returns the logger for the lines about a shard.
func (c *Canary) log(shard string) *slog.Logger {
	log := c.writer.member.Log().With("node", c.writer.member.Name())
	if shard == "" {
		return log
	}
	return log.With("shard", shard)
}

// CanaryStartInterval is the time between two checks while a node starts to use the store.
const CanaryStartInterval = 100 * time.Millisecond

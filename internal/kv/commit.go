package kv

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/packets"
)

// Run commits changes until ctx ends, and then once more.
func (j *Writer) Run(ctx context.Context) {
	retry := time.NewTimer(0)
	defer retry.Stop()
	for {
		select {
		case <-j.wake:
			if j.health.fails() { // new changes are no reason to try earlier
				if j.Refuses() {
					finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
				}
				continue
			}
		case <-retry.C:
		case <-ctx.Done():
			for j.commit(ctx) {
			}
			j.failWaiters()
			return
		}
		for j.commit(ctx) {
		}
		if j.health.fails() {
			j.mu.Lock()
			pause := j.health.pause
			j.mu.Unlock()
			retry.Reset(pause)
		}
	}
}

// failWaiters ends all waits when the broker stops.
func (j *Writer) failWaiters() {
	j.mu.Lock()
	j.health.stop()
	j.mu.Unlock()
	finishAll(j.takeWaiters(true), packets.ServerShuttingDown)
}

// take returns the units to commit next. They stay in j.units until they are committed.
func (j *Writer) take() []unit {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.awaitGroups()
	defer j.resumeGroups()
	if j.health.fails() && j.bytes > 2*j.compact {
		j.units = compacted(j.units)
		j.bytes = 0
		for i := range j.units {
			j.bytes += j.units[i].bytes
		}
		j.compact = j.bytes
	}
	bytes, n := 0, 0
	for n < len(j.units) && bytes < j.chunk {
		bytes += j.units[n].bytes
		n++
	}
	j.committing, j.began = n, time.Now()
	return j.units[:n:n]
}

// commit commits the gathered changes, or a part of them. It reports whether there are more.
func (j *Writer) commit(life context.Context) (more bool) {
	units := j.take()
	var then func(*ack.Pending)
	if len(units) > 0 {
		began, patience := j.began, j.timeout+hangTimeout
		if j.Refuses() {
			patience = RetryInterval // nobody waits for a further attempt
		}
		hangs := time.AfterFunc(patience, func() { j.hangs(began) })
		ctx, cancel := j.contextFor(life, units[0].bytes)
		var err error
		then, err = j.put(ctx, units)
		cancel()
		hangs.Stop()
		if err != nil {
			j.failed(began, err)
			return false
		}
	}
	waiters := j.committed(units)
	wait := ack.NewPending(func(code packets.ReasonCode) { finishAll(waiters, code) })
	if then == nil {
		then = j.afterCommit
	}
	if then != nil {
		then(wait)
	}
	wait.Finish(packets.Success)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.completing = false
	return len(j.units) > 0
}

// maxTimeoutFactor is how many times the time limit a commit may get at most.
const maxTimeoutFactor = 32

// contextFor returns the context of a commit whose first unit has a size. A unit cannot be divided.
// So it gets the time limit once for each chunk that it has, unless the broker stops.
func (j *Writer) contextFor(life context.Context, bytes int) (context.Context, func()) {
	j.mu.Lock()
	chunks := min(bytes/j.chunk, maxTimeoutFactor)
	j.mu.Unlock()
	if chunks <= 1 || life.Err() != nil {
		return context.WithTimeout(context.WithoutCancel(life), j.timeout)
	}
	return context.WithTimeout(life, time.Duration(chunks)*j.timeout)
}

// committed removes units that were committed, and returns their waiters.
func (j *Writer) committed(units []unit) (done []waiter) {
	tell := func() {}
	j.mu.Lock()
	defer func() { tell() }()
	defer j.mu.Unlock()
	j.committing, j.compact, j.completing = 0, 0, true
	if len(units) > 0 {
		if time.Since(j.began) < j.timeout/4 {
			j.chunk = min(2*j.chunk, MaxCommitBytes)
		}
		for i := range units {
			j.bytes -= units[i].bytes
		}
		clear(j.units[:len(units)])
		if j.units = j.units[len(units):]; len(j.units) == 0 {
			j.units = nil
		}
		tell = j.health.works()
	}
	j.notifyRoom()
	upTo := j.last
	if len(j.units) > 0 {
		upTo = j.units[0].number - 1
	}
	n := 0
	for n < len(j.waiters) && j.waiters[n].upTo <= upTo {
		n++
	}
	done, j.waiters = j.waiters[:n:n], j.waiters[n:]
	return done
}

// notifyRoom wakes those who wait for room. The caller holds mu.
func (j *Writer) notifyRoom() { j.room.WakeAll() }

// failed records that a commit has failed. The changes stay, and are tried again. If the store
// has failed for too long, the waiters get an error.
func (j *Writer) failed(began time.Time, err error) {
	j.mu.Lock()
	j.committing = 0
	if time.Since(began) >= j.timeout {
		j.chunk = max(j.chunk/2, minCommitBytes)
	}
	tell := j.health.failed(began, err, j.expire)
	if errors.Is(err, errs.ErrStorageClosed) || j.bytes >= MaxPendingBytes {
		j.health.refuse()
	}
	j.notifyRoom()
	j.mu.Unlock()
	tell()
	if j.Refuses() {
		finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
	}
}

// expire is called when the store has failed for too long, also during a further attempt. The
// waiters get an error.
func (j *Writer) expire() {
	j.mu.Lock()
	fails := j.health.refuse()
	j.notifyRoom()
	j.mu.Unlock()
	if fails {
		finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
	}
}

// hangs is called when a commit has not returned in time, and again and again until it returns. The
// waiters get an error, also those that have come since the last call.
func (j *Writer) hangs(began time.Time) {
	j.mu.Lock()
	if j.committing == 0 || j.began != began {
		j.mu.Unlock()
		return
	}
	tell := func() {}
	if !j.Refuses() {
		tell = j.health.failed(began, errStoreHangs, j.expire)
		j.health.refuse()
		j.notifyRoom()
	}
	j.mu.Unlock()
	tell()
	finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
	time.AfterFunc(RetryInterval, func() { j.hangs(began) })
}

// While a store fails, the journal removes changes that later ones replace. So its size depends
// on the amount of data, and not on the number of changes.

// compacted returns units without changes that later ones replace. For a fenced store, all
// changes of one Space are combined in the place of the first one, since the order of Spaces does
// not matter. Units with notes keep their places, since notes have an order.
func compacted(units []unit) []unit {
	places := make(map[string]int)
	var merged []unit
	for i := range units {
		u := &units[i]
		at, known := places[u.space]
		if !known || len(u.dedupRecord) > 0 {
			places[u.space] = len(merged)
			merged = append(merged, *u)
			continue
		}
		m := &merged[at]
		switch c := u.fence.Compare(m.fence); {
		case c < 0: // void: from before the session left this node and came back
		case c > 0:
			m.fence, m.ops, m.dedupRecord = u.fence, u.ops, nil
		default:
			m.ops = append(m.ops[:len(m.ops):len(m.ops)], u.ops...)
		}
	}
	for i := range merged {
		m := &merged[i]
		m.ops = withoutReplaced(m.ops)
		m.bytes = len(m.dedupRecord) + SizeOf(m.ops)
	}
	return merged
}

// withoutReplaced returns ops without those that later ones replace.
func withoutReplaced(ops []Op) []Op {
	type place struct{ space, key string }
	later := make(map[place]struct{})
	dropped := make(map[string]struct{})
	var kept []Op
	for i := len(ops) - 1; i >= 0; i-- {
		op := &ops[i]
		if _, is := dropped[op.Space]; is {
			continue
		}
		if op.Key == nil {
			dropped[op.Space] = struct{}{}
			kept = append(kept, *op)
			continue
		}
		p := place{op.Space, string(op.Key)}
		if _, is := later[p]; !is {
			later[p] = struct{}{}
			kept = append(kept, *op)
		}
	}
	slices.Reverse(kept)
	return kept
}

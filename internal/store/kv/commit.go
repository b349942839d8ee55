package kv

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// Run commits changes until ctx ends, and then once more.
func (w *Writer) Run(ctx context.Context) {
	retry := time.NewTimer(0) // also ends the delay of changes that nobody waits for
	defer retry.Stop()
	for {
		select {
		case <-w.wake:
			if w.health.fails() { // new changes are no reason to try earlier
				if w.Refuses() {
					finishAll(w.takeWaiters(false), packets.ImplementationSpecificError)
				}
				continue
			}
		case <-retry.C:
		case <-ctx.Done():
			for w.commit(ctx) {
			}
			w.failWaiters()
			return
		}
		if time.Since(w.limitCheckedAt) >= capacityInterval {
			w.checkLimit(ctx)
		}
		var pause time.Duration
		for more := true; more; more = w.commit(ctx) {
			if left := w.untilDue(); left > 0 && !w.health.fails() {
				pause = left
				break
			}
		}
		if w.health.fails() {
			w.mu.Lock()
			pause = w.health.pause
			w.mu.Unlock()
		} else if w.AtLimit() || w.storeRoom.Load() < nearLimit {
			pause = min(cmp.Or(pause, capacityInterval), capacityInterval)
		}
		if pause > 0 {
			retry.Reset(pause)
		}
	}
}

// failWaiters ends all waits when the broker stops.
func (w *Writer) failWaiters() {
	w.mu.Lock()
	w.health.stop()
	w.mu.Unlock()
	finishAll(w.takeWaiters(true), packets.ServerShuttingDown)
}

// take returns the units to commit next. They stay in w.units until they are committed.
func (w *Writer) take() []unit {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.awaitGroups()
	defer w.resumeGroups()
	if w.health.fails() && w.bytes > 2*w.compact {
		w.units = compacted(w.units)
		w.bytes = 0
		for i := range w.units {
			w.bytes += w.units[i].bytes
		}
		w.compact = w.bytes
	}
	bytes, n := 0, 0
	for n < len(w.units) && (bytes < w.chunk || w.units[n].joined) {
		bytes += w.units[n].bytes
		n++
	}
	w.committing = n
	w.began = time.Now()
	w.linger = ack.MaxLinger
	return w.units[:n:n]
}

// commit commits the pending changes, or a part of them. It reports whether there are more.
func (w *Writer) commit(life context.Context) (more bool) {
	if w.relocateDue.Swap(false) {
		w.relocate(life)
	}
	units := w.take()
	var then func(*ack.Pending)
	if len(units) > 0 {
		began, timeout := w.began, w.timeout+hangTimeout
		if w.Refuses() {
			timeout = RetryInterval // nobody waits for a further attempt
		}
		hangs := time.AfterFunc(timeout, func() { w.hangs(began) })
		ctx, cancel := w.contextFor(life, indivisibleBytes(units))
		var err error
		then, err = w.put(ctx, units)
		cancel()
		hangs.Stop()
		if err != nil {
			return w.retryOrFail(life, began, err)
		}
		w.CommitTime.Observe(time.Since(began))
		w.checkLimit(life)
		w.countOverLimit(units)
	}
	waiters, upTo := w.committed(units)
	wait := ack.NewPending(func(code packets.ReasonCode) {
		w.completed.Store(upTo)
		finishAll(waiters, code)
	})
	if then == nil {
		then = w.afterCommit
	}
	if then != nil {
		then(wait)
	}
	wait.Finish(packets.Success)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.completing = false
	return len(w.units) > 0
}

// indivisibleBytes returns the size of the first unit, and of the units that are joined to others.
func indivisibleBytes(units []unit) (bytes int) {
	for i := range units {
		if i == 0 || units[i].joined {
			bytes += units[i].bytes
		}
	}
	return bytes
}

// maxTimeoutFactor is how many times the time limit a commit may get at first. It doubles each time
// that this is not enough, or one large unit would stop all later changes forever.
const maxTimeoutFactor = 32

// contextFor returns the context of a commit that has so many bytes that cannot be divided. The
// commit gets the time limit once for each chunk of these bytes, unless the broker stops.
func (w *Writer) contextFor(life context.Context, bytes int) (context.Context, func()) {
	w.mu.Lock()
	chunks := min(bytes/w.chunk, maxTimeoutFactor<<w.overruns)
	w.mu.Unlock()
	if chunks <= 1 || life.Err() != nil {
		return context.WithTimeout(context.WithoutCancel(life), w.timeout)
	}
	return context.WithTimeout(life, time.Duration(chunks)*w.timeout)
}

// committed removes units that were committed, and returns their waiters and the number of the
// last change before the remaining units.
func (w *Writer) committed(units []unit) (done []waiter, upTo uint64) {
	tell := func() {}
	w.mu.Lock()
	defer func() { tell() }()
	defer w.mu.Unlock()
	w.committing = 0
	w.compact = 0
	w.completing = true
	if len(units) > 0 {
		w.overruns = 0
		if time.Since(w.began) < w.timeout/4 {
			w.chunk = min(2*w.chunk, w.maxChunk)
		}
		for i := range units {
			w.bytes -= units[i].bytes
		}
		clear(w.units[:len(units)])
		w.units = w.units[len(units):]
		if len(w.units) == 0 {
			w.units = nil
		}
		tell = w.health.works()
	}
	w.notifyRoom()
	upTo = w.last
	if len(w.units) > 0 {
		upTo = w.units[0].number - 1
	}
	n := 0
	for n < len(w.waiters) && w.waiters[n].upTo <= upTo {
		n++
	}
	done = w.waiters[:n:n]
	w.waiters = w.waiters[n:]
	w.survivors = max(0, w.survivors-n)
	return done, upTo
}

// notifyRoom wakes those who wait for space. The caller holds mu.
func (w *Writer) notifyRoom() { w.room.WakeAll() }

// retryOrFail handles a commit that has failed, and reports whether to try again at once. That is
// so if changes have gone to other lanes, because the cause may have gone with them.
func (w *Writer) retryOrFail(life context.Context, began time.Time, err error) bool {
	w.mu.Lock()
	w.committing = 0
	w.mu.Unlock()
	if w.relocate != nil && w.relocate(life) {
		return true
	}
	w.failed(began, err)
	return false
}

// failed records that a commit has failed. The changes stay, and are tried again. If the store
// has failed for too long, the waiters get an error.
func (w *Writer) failed(began time.Time, err error) {
	w.noSpace.Store(isNoSpace(err))
	w.mu.Lock()
	if time.Since(began) >= w.timeout {
		w.chunk = max(w.chunk/2, minCommitBytes)
	}
	if time.Since(began) >= (maxTimeoutFactor*w.timeout)<<w.overruns {
		w.overruns++
	}
	tell := w.health.failed(began, err, w.expire)
	if errors.Is(err, errs.ErrStorageClosed) || w.bytes >= w.maxPending {
		w.health.refuse()
	}
	w.notifyRoom()
	w.mu.Unlock()
	tell()
	if w.Refuses() {
		finishAll(w.takeWaiters(false), packets.ImplementationSpecificError)
	}
}

// expire is called when the store has failed for too long, also during a further attempt. The
// waiters get an error.
func (w *Writer) expire() {
	w.mu.Lock()
	fails := w.health.refuse()
	w.notifyRoom()
	w.mu.Unlock()
	if fails {
		finishAll(w.takeWaiters(false), packets.ImplementationSpecificError)
	}
}

// hangs is called when a commit has not returned in time, and again and again until it returns. The
// waiters get an error, including those that have come since the last call.
func (w *Writer) hangs(began time.Time) {
	w.mu.Lock()
	if w.committing == 0 || w.began != began {
		w.mu.Unlock()
		return
	}
	tell := func() {}
	if !w.Refuses() {
		tell = w.health.failed(began, errStoreHangs, w.expire)
		w.health.refuse()
		w.notifyRoom()
	}
	w.mu.Unlock()
	tell()
	finishAll(w.takeWaiters(false), packets.ImplementationSpecificError)
	time.AfterFunc(RetryInterval, func() { w.hangs(began) })
}

// While a store fails, the Writer removes changes that later ones replace. So its size depends
// on the amount of data, and not on the number of changes.

// compacted returns units without changes that later ones replace. For a fenced store, all changes
// of one Space are combined in the place of the first one, since the order of Spaces does not
// matter. Units with deduplication records keep their places, since deduplication records have an
// order.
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
		case c < 0: // obsolete: from before the session left this node and came back
		case c > 0:
			m.fence = u.fence
			m.ops = u.ops
			m.dedupRecord = nil
		default:
			m.ops = append(m.ops[:len(m.ops):len(m.ops)], u.ops...)
		}
	}
	for i := range merged {
		m := &merged[i]
		m.ops = withoutReplaced(m.ops)
		m.bytes = len(m.dedupRecord) + sizeOf(m.ops)
	}
	return merged
}

// withoutReplaced returns ops without those that later ones replace.
func withoutReplaced(ops []Op) []Op {
	type place struct{ space, key, end string }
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
		p := place{op.Space, string(op.Key), string(op.End)}
		if _, is := later[p]; !is {
			later[p] = struct{}{}
			kept = append(kept, *op)
		}
	}
	slices.Reverse(kept)
	return kept
}

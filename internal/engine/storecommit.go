package engine

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// run commits changes until ctx ends, and then once more.
func (j *storeLog) run(ctx context.Context) {
	retry := time.NewTimer(0)
	defer retry.Stop()
	for {
		select {
		case <-j.wake:
			if j.health.fails() { // new changes are no reason to try earlier
				if j.refuses() {
					finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
				}
				continue
			}
		case <-retry.C:
		case <-ctx.Done():
			for j.commit(ctx) {
			}
			j.abandon()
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

// abandon ends all waits when the broker stops.
func (j *storeLog) abandon() {
	j.mu.Lock()
	j.health.stop()
	j.mu.Unlock()
	finishAll(j.takeWaiters(true), packets.ServerShuttingDown)
}

// take returns the units to commit next. They stay in j.units until they are committed.
func (j *storeLog) take() []storeUnit {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.awaitExchanges()
	defer j.letExchanges()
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
	j.flying, j.began = n, time.Now()
	return j.units[:n:n]
}

// commit commits the gathered changes, or a part of them. It reports whether there are more.
func (j *storeLog) commit(life context.Context) (more bool) {
	units := j.take()
	var then func(*acceptance)
	if len(units) > 0 {
		began, patience := j.began, j.limit+hangLimit
		if j.refuses() {
			patience = storeRetry // nobody waits for a further attempt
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
	wait := newAcceptance(func(code packets.ReasonCode) { finishAll(waiters, code) })
	if then == nil {
		then = j.settle
	}
	if then != nil {
		then(wait)
	}
	wait.finish(packets.Success)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.settling = false
	return len(j.units) > 0
}

// mostLimits is how many times the time limit a commit may get at most.
const mostLimits = 32

// contextFor returns the context of a commit whose first unit has a size. A unit cannot be divided.
// So it gets the time limit once for each chunk that it has, unless the broker stops.
func (j *storeLog) contextFor(life context.Context, bytes int) (context.Context, func()) {
	j.mu.Lock()
	chunks := min(bytes/j.chunk, mostLimits)
	j.mu.Unlock()
	if chunks <= 1 || life.Err() != nil {
		return context.WithTimeout(context.WithoutCancel(life), j.limit)
	}
	return context.WithTimeout(life, time.Duration(chunks)*j.limit)
}

// committed removes units that were committed, and returns their waiters.
func (j *storeLog) committed(units []storeUnit) (done []storeWaiter) {
	tell := func() {}
	j.mu.Lock()
	defer func() { tell() }()
	defer j.mu.Unlock()
	j.flying, j.compact, j.settling = 0, 0, true
	if len(units) > 0 {
		if time.Since(j.began) < j.limit/4 {
			j.chunk = min(2*j.chunk, storeChunk)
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
	j.makeRoom()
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

// makeRoom wakes those who wait for room. The caller holds mu.
func (j *storeLog) makeRoom() { j.room.wakeAll() }

// failed records that a commit has failed. The changes stay, and are tried again. If the store
// has failed for too long, the waiters get an error.
func (j *storeLog) failed(began time.Time, err error) {
	j.mu.Lock()
	j.flying = 0
	if time.Since(began) >= j.limit {
		j.chunk = max(j.chunk/2, leastChunk)
	}
	tell := j.health.failed(began, err, j.expire)
	if errors.Is(err, ErrStorageClosed) || j.bytes >= journalHigh {
		j.health.refuse()
	}
	j.makeRoom()
	j.mu.Unlock()
	tell()
	if j.refuses() {
		finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
	}
}

// expire is called when the store has failed for too long, also during a further attempt. The
// waiters get an error.
func (j *storeLog) expire() {
	j.mu.Lock()
	fails := j.health.refuse()
	j.makeRoom()
	j.mu.Unlock()
	if fails {
		finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
	}
}

// hangs is called when a commit has not returned in time, and again and again until it returns. The
// waiters get an error, also those that have come since the last call.
func (j *storeLog) hangs(began time.Time) {
	j.mu.Lock()
	if j.flying == 0 || j.began != began {
		j.mu.Unlock()
		return
	}
	tell := func() {}
	if !j.refuses() {
		tell = j.health.failed(began, errStoreHangs, j.expire)
		j.health.refuse()
		j.makeRoom()
	}
	j.mu.Unlock()
	tell()
	finishAll(j.takeWaiters(false), packets.ImplementationSpecificError)
	time.AfterFunc(storeRetry, func() { j.hangs(began) })
}

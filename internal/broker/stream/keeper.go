package stream

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// keeper removes the oldest messages of a history, and writes its index. It is one goroutine.
type keeper struct {
	*history
	unsealed uint64 // no later number is in a segment
	// head is the first entry that stays, as of the last search.
	head struct {
		number  uint64 // 0 if it is not known
		expires int64
	}
	notedAt time.Time // see noteEnd
	noted   uint64

	counted      uint64 // the last number of the queue at the last recount
	hasRecounted bool   // in this round
}

const (
	// roundPause is the least time between two rounds, and idlePause the most.
	roundPause = 100 * time.Millisecond
	idlePause  = time.Minute
	// memoryPause replaces roundPause for a history that must not outgrow the memory limit.
	memoryPause = 2 * time.Millisecond
	// trimLen is the most entries that one step removes.
	trimLen = 1 << 15
)

// run returns when ctx ends, or the session is no longer on this node. It reports the error of each
// round, which may be nil.
func (k *keeper) run(ctx context.Context, report func(error)) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		state, changed := k.queue.State()
		if !k.isOf(&state) {
			return
		}
		wait, err := k.round(ctx, state)
		if !errors.Is(err, engine.ErrSessionBusy) && ctx.Err() == nil {
			report(err)
		}
		if err != nil {
			wait = time.Second
			changed = nil
		}
		timer.Reset(wait)
		pause := roundPause
		if k.st.MemoryCap() > 0 {
			pause = memoryPause
		}
		if wait > 0 && !syncx.Sleep(ctx, pause) {
			return
		}
		select {
		case <-changed:
		case <-k.wake:
		case <-timer.C:
		case <-ctx.Done():
			return
		}
	}
}

// round does what is due, and returns the time until the next round if the queue does not change.
func (k *keeper) round(ctx context.Context, state engine.QueueState) (time.Duration, error) {
	if time.Duration(k.b.Nano()-k.readAt.Load()) > idlePause {
		k.forgetRecent()
		k.index.forget(ctx, false)
	}
	if _, err := k.numbering(ctx); err != nil {
		return 0, err
	}
	limits, known := k.st.limitsOf(k.stream)
	if !known || k.isBeingRestored(ctx, &state) {
		return time.Second, nil
	}
	if err := k.recount(ctx, state.Last); err != nil {
		return 0, err
	}
	state, _ = k.queue.State()
	trimmed, untilDue, err := k.trim(ctx, state, limits)
	if err != nil {
		return 0, err
	}
	sealed, err := k.seal(ctx, state)
	if err != nil || trimmed || sealed {
		return 0, err
	}
	untilNote, err := k.noteEnd(ctx, state.Last)
	return max(roundPause, min(untilDue, untilNote, idlePause)), err
}

// recount stops counting the entries that the store has lost, once somebody has found some missing.
func (k *keeper) recount(ctx context.Context, last uint64) error {
	k.hasRecounted = k.lost.Load() > k.counted
	if !k.hasRecounted {
		return nil
	}
	err := k.queue.Recount(ctx)
	if err == nil {
		k.counted = last
	}
	return err
}

// noteEnd stores the last number once a second, and returns the time until that is due again. With
// a shared store, the replicated log then shows a successor what the store has lost.
func (k *keeper) noteEnd(ctx context.Context, last uint64) (time.Duration, error) {
	cl := k.b.Cluster()
	if cl == nil || cl.SharedWriter() == nil || last == k.noted {
		return idlePause, nil
	}
	if left := time.Second - time.Since(k.notedAt); left > 0 {
		return left, nil
	}
	stored, err := k.awaitStored(ctx, last)
	if err != nil {
		return 0, err
	}
	k.noted, k.notedAt = stored, time.Now()
	return idlePause, k.change(ctx, func(n *numbering) *numbering { return n })
}

// change replaces the numbering, and has that stored.
func (k *keeper) change(ctx context.Context, next func(*numbering) *numbering) error {
	if err := k.opening.take(ctx); err != nil {
		return err
	}
	defer k.opening.end()
	n := next(k.numbers.Load())
	if err := k.store(n, 0); err != nil {
		return err
	}
	k.numbers.Store(n)
	return nil
}

// trim removes some of the oldest entries if the history exceeds a limit. It reports whether more
// must go at once, and the time until the next one is too old.
func (k *keeper) trim(ctx context.Context, state engine.QueueState, limits Limits,
) (more bool, untilDue time.Duration, err error) {
	excess := int64(state.Bytes) - limits.Bytes
	if excess > 0 {
		excess += limits.Bytes / 128 // so that one commit removes many
	}
	if excess > 0 || k.head.number != state.First || k.untilHeadIsDue(limits) <= 0 {
		more, err = k.removeOldest(ctx, state, limits, excess)
	}
	if err == nil {
		err = k.markIfEmpty(ctx)
	}
	return more, k.untilHeadIsDue(limits), err
}

// untilHeadIsDue returns the time until the oldest message must go. Readers pass over what is too
// old or has expired, so that can wait until there is more of it.
func (k *keeper) untilHeadIsDue(limits Limits) time.Duration {
	left := idlePause
	if oldest := k.oldestAt.Load(); oldest != 0 && limits.Age != 0 {
		patience := min(max(limits.Age/128, time.Second), time.Minute)
		left = time.Duration(oldest-k.oldestAllowed(limits)) + patience
	}
	if k.head.expires != 0 {
		left = min(left, time.Duration(k.head.expires-k.b.Nano())+time.Second)
	}
	return left
}

// removeOldest removes the entries that are too old or have expired, and at least excess bytes, but
// no more than trimLen. It reports whether it has stopped at that number.
func (k *keeper) removeOldest(ctx context.Context, state engine.QueueState, limits Limits,
	excess int64,
) (more bool, err error) {
	n := k.numbers.Load()
	allowed, now := k.oldestAllowed(limits), k.b.Nano()
	k.head.number, k.head.expires = 0, 0
	var through, lastMissed, lastLost, next uint64
	var oldest int64
	removed := 0
	err = k.eachOrLost(ctx, span{min(state.First, n.trimmed+1), state.Last},
		func(at uint64, m *core.Message) bool {
			if m == nil {
				lastLost = at
				// The store may have lost these entries since the last recount. The size is then
				// too great, and nothing goes because of it until the next round has recounted.
				if excess > 0 && !k.hasRecounted {
					excess = 0
					k.counted = 0
				}
				return true
			}
			isWanted := !k.isOwn(m) && !m.Expired(now) && at > n.trimmed
			switch {
			case isWanted && excess <= 0 && m.ArrivedAt() >= allowed && at > n.excess():
				oldest, k.head.expires, next = m.ArrivedAt(), m.Expires, at
				return false
			case at == state.Last && k.isMarker(m):
				next = at
				return false
			case isWanted:
				lastMissed = at
			case lastLost > through:
				lastMissed = at - 1
			}
			through = at
			excess -= int64(m.Cost())
			removed++
			return removed < trimLen
		})
	k.oldestAt.Store(oldest)
	if err == nil && through > n.trimmed {
		// This comes first, since the entries do not leave the queue in order.
		err = k.change(ctx, func(n *numbering) *numbering {
			return n.withTrimmed(through, lastMissed)
		})
	}
	if err == nil && through > max(n.trimmed, lastMissed) {
		// With a shared store, a crash could keep only the removal. Expired messages would then
		// count as lost.
		err = k.queue.AwaitStored(ctx)
	}
	if err == nil && removed > 0 {
		_, err = k.queue.Remove(ctx, 0, through, "", func(uint64, *core.Message) bool { return true })
	}
	if err == nil && next != 0 {
		after, _ := k.queue.State()
		k.head.number = after.First
	}
	return removed == trimLen, err
}

func (k *keeper) isMarker(m *core.Message) bool {
	return k.isOwn(m) && openRecord(m.Payload, kindMarker) != nil
}

// markIfEmpty adds an entry to a history whose messages are all gone. By that, a restore knows that
// it has had some.
func (k *keeper) markIfEmpty(ctx context.Context) error {
	state, _ := k.queue.State()
	isUsed := state.Last >= k.numbers.Load().runs[0].first
	if state.First <= state.Last || !isUsed || k.st.cfg.Restoring(ctx) {
		return nil
	}
	_, err := k.write(ctx, [][]byte{newRecord(kindMarker)})
	return err
}

// seal writes the next segment of the index, if there are enough messages for one.
func (k *keeper) seal(ctx context.Context, state engine.QueueState) (sealed bool, err error) {
	if (span{max(k.unsealed, state.First), state.Last}).len() < segmentLen() {
		return false, nil
	}
	if k.st.cfg.Restoring(ctx) { // it brings segments along, and needs the next positions
		k.index.forget(ctx, true)
		return false, nil
	}
	last, err := k.awaitStored(ctx, state.Last)
	if err != nil {
		return false, err
	}
	parts, d, unsealed, err := k.index.next(ctx, last)
	k.unsealed = unsealed
	if d == nil {
		return false, err
	}
	positions, err := k.write(ctx, parts)
	if err != nil {
		return false, err
	}
	for i, position := range positions {
		d.parts[i].position = position
	}
	positions, err = k.write(ctx, [][]byte{d.encode()})
	if err != nil {
		return false, err
	}
	return true, k.index.add(ctx, segment{d.span, positions[0], d})
}

// write adds records of the stream itself to the queue, and returns their positions when they are
// stored.
func (k *keeper) write(ctx context.Context, records [][]byte) (positions []uint64, err error) {
	before, _ := k.queue.State()
	results := make(chan error, len(records))
	for _, payload := range records {
		m := engine.Message{TopicName: k.id, Payload: payload, QoS: 1}
		k.b.Requeue(ctx, k.id, m, func(err error) { results <- err })
	}
	for range records {
		select {
		case err = <-results:
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			return nil, err
		}
	}
	after, _ := k.queue.State()
	last, err := k.awaitStored(ctx, after.Last)
	if err != nil || len(records) == 0 {
		return nil, err
	}
	err = k.queue.EachIn(ctx, before.Last+1, last, func(at uint64, m *core.Message) bool {
		if k.isOwn(m) && bytes.Equal(m.Payload, records[len(positions)]) {
			positions = append(positions, at)
		}
		return len(positions) < len(records)
	})
	if err == nil && len(positions) < len(records) {
		err = errNoRecord
	}
	return positions, err
}

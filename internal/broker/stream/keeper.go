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
	restoring func(context.Context) bool // see Config

	last uint64 // the last position of the queue at the last round
	// lasting is the position of an entry that is known to stay: it does not expire.
	lasting  uint64
	unsealed uint64 // no later position is in a segment
	// oldestAt is valid while the queue begins at this position, unless that is 0.
	checkedFirst uint64
}

const (
	// roundPause is the least time between two rounds, and idlePause the most.
	roundPause = 100 * time.Millisecond
	idlePause  = time.Minute
	// trimLen is the most entries that one step removes.
	trimLen = 1 << 15
	// expiresSoon is how long before its expiry the last message is followed by a marker.
	expiresSoon = 5 * time.Second
)

// run returns when ctx ends, or the session is no longer on this node. It reports the error of each
// round, which may be nil.
func (k *keeper) run(ctx context.Context, report func(error)) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		state, changed := k.s.State()
		if !state.Lives {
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
		if wait > 0 && !syncx.Sleep(ctx, roundPause) {
			return
		}
		select {
		case <-changed:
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
	trimmed, untilOld, err := k.trim(ctx, state)
	if err != nil {
		return 0, err
	}
	sealed, err := k.seal(ctx, state)
	state, _ = k.s.State()
	isBusy := state.Last != k.last
	k.last = state.Last
	switch {
	case err != nil || trimmed || sealed:
		return 0, err
	case isBusy: // the last message is about to be followed by another
		return roundPause, nil
	}
	untilMark, err := k.markIfDue(ctx, state.Last)
	return max(roundPause, min(untilOld, untilMark, idlePause)), err
}

// trim removes some of the oldest entries if the history exceeds a limit. It reports whether more
// must go at once, and the time until the next one is too old.
func (k *keeper) trim(ctx context.Context, state engine.QueueState,
) (more bool, untilOld time.Duration, err error) {
	excess := int64(state.Bytes) - k.limits.Bytes
	if excess > 0 {
		excess += k.limits.Bytes / 128 // so that one commit removes many
	}
	// Readers pass over what is too old, so it can wait until there is more of it.
	patience := int64(min(max(k.limits.Age/128, time.Second), time.Minute))
	allowed := k.oldestAllowed()
	oldest := k.oldestAt.Load()
	if excess > 0 || k.checkedFirst != state.First || oldest <= allowed-patience {
		more, err = k.removeOldest(ctx, state, excess)
		oldest = k.oldestAt.Load()
	}
	if oldest == 0 && k.first() <= state.Last && k.lasting != state.Last {
		return more, time.Second, err // the last message still waits for its marker
	}
	if oldest == 0 {
		return more, idlePause, err
	}
	return more, time.Duration(oldest - allowed + patience), err
}

// removeOldest removes the entries that are too old, and at least excess bytes, but no more than
// trimLen. It reports whether it has stopped at that number.
func (k *keeper) removeOldest(ctx context.Context, state engine.QueueState, excess int64,
) (more bool, err error) {
	k.checkedFirst = 0
	allowed := k.oldestAllowed()
	through := state.First - 1
	isMarker := false
	var oldest int64
	removed := 0
	err = k.s.EachMessageIn(ctx, state.First, state.Last, func(at uint64, m *core.Message) bool {
		// The stream's own records are useless once the messages before them are gone.
		if excess <= 0 && m.ArrivedAt() >= allowed && !k.isOwn(m) {
			oldest = m.ArrivedAt()
			return false
		}
		through = at
		isMarker = k.isOwn(m) && openRecord(m.Payload, kindMarker) != nil
		excess -= int64(m.Cost())
		removed++
		return removed < trimLen
	})
	k.oldestAt.Store(oldest)
	switch {
	case err != nil || removed == 0:
	case isMarker:
		// It stays until a later message goes. A reader that has left before it has missed nothing.
		through--
	case through == state.Last && (k.restoring(ctx) || k.mark(ctx) != nil):
		// The store may be full, and has room for the marker when the other entries are gone.
		through--
	}
	if err == nil && through >= state.First {
		syncx.StoreMax(&k.trimmed, through)
		_, err = k.s.RemoveMessages(ctx, 0, through, "",
			func(uint64, *core.Message) bool { return true })
	}
	if err == nil && oldest != 0 {
		k.checkedFirst = through + 1
	}
	return removed == trimLen, err
}

// markIfDue adds a marker if the last entry has left the queue, or is about to expire. Otherwise it
// returns the time until that is so.
func (k *keeper) markIfDue(ctx context.Context, last uint64) (until time.Duration, err error) {
	if last == 0 || last == k.lasting && last >= k.first() {
		return idlePause, nil
	}
	err = k.s.EachMessageIn(ctx, last, last, func(_ uint64, m *core.Message) bool {
		until = time.Duration(m.Expires-k.b.Nano()) - expiresSoon
		if m.Expires == 0 {
			k.lasting = last
			until = idlePause
		}
		return false
	})
	if err != nil || until > 0 {
		return until, err
	}
	if k.restoring(ctx) {
		return time.Second, nil
	}
	return roundPause, k.mark(ctx)
}

// mark adds an entry that keeps the last position in use after all messages are gone.
func (k *keeper) mark(ctx context.Context) error {
	_, err := k.write(ctx, [][]byte{newRecord(kindMarker)})
	return err
}

// seal writes the next segment of the index, if there are enough messages for one.
func (k *keeper) seal(ctx context.Context, state engine.QueueState) (sealed bool, err error) {
	if (span{max(k.unsealed, state.First), state.Last}).len() < segmentLen() {
		return false, nil
	}
	if k.restoring(ctx) { // it brings segments along, and needs the next positions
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
	before, _ := k.s.State()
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
	after, _ := k.s.State()
	last, err := k.awaitStored(ctx, after.Last)
	if err != nil || len(records) == 0 {
		return nil, err
	}
	err = k.s.EachMessageIn(ctx, before.Last+1, last, func(at uint64, m *core.Message) bool {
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

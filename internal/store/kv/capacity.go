package kv

import (
	"context"
	"errors"
	"math"
	"syscall"
	"time"
)

// A store may be at its limit and still work; see FullTeller. Then only what would add to it is
// refused, so that clients can go on emptying their queues.

// capacityInterval is the time between two questions to a store that is at its limit.
const capacityInterval = time.Second

// AtLimit reports whether the store has said that it is full.
func (w *Writer) AtLimit() bool { return w.atLimit.Load() }

// overLimitBytes is how much is written to a store that is full until FarOverLimit is true.
const overLimitBytes = 64 << 20

// FarOverLimit reports whether the store has got so much since it is full that new sessions and
// subscriptions must be refused too. It returns false for a nil Writer.
func (w *Writer) FarOverLimit() bool { return w != nil && w.overLimit.Load() >= overLimitBytes }

// countOverLimit counts units that were committed, if the store is full.
func (w *Writer) countOverLimit(units []unit) {
	if !w.AtLimit() {
		return
	}
	for i := range units {
		w.overLimit.Add(int64(units[i].bytes))
	}
}

// OnlyAtLimit reports whether the store is full, and does not fail.
func (w *Writer) OnlyAtLimit() bool { return w.AtLimit() && !w.Refuses() }

// RefusesMore reports whether messages that must be stored are refused at present,
// because the store fails or is at its limit.
func (w *Writer) RefusesMore() bool { return w.Refuses() || w.AtLimit() }

// nearLimit is the space below which a store is asked once a second.
const nearLimit = 1 << 30

// littleRoom is the space below which a store counts as full.
const littleRoom = 1 << 20

// Room returns about how many more bytes of messages the store takes, 0 if it is full. near is
// false if it is far from its limit, or does not tell.
func (w *Writer) Room() (bytes int64, near bool) {
	room := w.storeRoom.Load()
	if w.AtLimit() || room < littleRoom {
		return 0, true
	}
	return room / 2, room < nearLimit // see LacksRoom
}

// Free returns how many more bytes the store takes, and false if it does not tell. It does not
// block.
func (w *Writer) Free() (bytes int64, isKnown bool) {
	if w.teller != nil && !w.hasAsked.Load() {
		return math.MaxInt64, true // no queue is cut short before the first answer
	}
	bytes = w.storeRoom.Load()
	if w.memory != nil {
		bytes = min(bytes, w.memory.FreeMemory())
	}
	return bytes, bytes != math.MaxInt64
}

// LacksRoom reports whether the store would use its reserve with so many more bytes, besides the
// changes that are not committed. A store may write each byte to a log first, so they count twice.
func (w *Writer) LacksRoom(bytes int) bool {
	left := w.storeRoom.Load()/2 - int64(bytes)
	if left > 2*MaxPendingBytes {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return left < int64(w.bytes)
}

// OutOfSpace reports whether the store fails because its disk is full.
func (w *Writer) OutOfSpace() bool { return w.Fails() && w.noSpace.Load() }

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// checkLimit asks the store whether it is full, and logs a change.
func (w *Writer) checkLimit(ctx context.Context) {
	if w.teller == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), capacityInterval)
	defer cancel()
	full := w.teller.Full(ctx)
	if teller, ok := w.teller.(RoomTeller); ok {
		room := teller.Room(ctx)
		if was := w.storeRoom.Swap(room); room < littleRoom && was >= littleRoom {
			w.logFull("the disk is nearly full; messages that would add to the backlog are refused " +
				"until queues are emptied, retained messages are deleted, or the disk has more space")
		}
	}
	w.limitCheckedAt = time.Now()
	w.hasAsked.Store(true)
	if !full {
		w.overLimit.Store(0)
	}
	if was := w.atLimit.Swap(full); full && !was {
		w.logFull("the store is full; messages that must be stored are refused until clients " +
			"have emptied their queues, or the store has more memory")
	}
}

// logFull does not repeat itself soon, since under load the answer may change with every commit.
func (w *Writer) logFull(text string) {
	if w.fullWarning.Due(stablePeriod) {
		w.log.Error(text) //nolint:sloglint // each caller has a constant
	}
}

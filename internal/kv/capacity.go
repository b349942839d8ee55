package kv

import (
	"context"
	"time"
)

// A store may be at its limit and still work; see FullTeller. Then only what would add to it is
// refused, so that clients can go on emptying their queues.

// capacityInterval is the time between two questions to a store that is at its limit.
const capacityInterval = time.Second

// AtLimit reports whether the store has said that it is full.
func (w *Writer) AtLimit() bool { return w.atLimit.Load() }

// RefusesMore reports whether messages that must be stored are refused at present,
// because the store fails or is at its limit.
func (w *Writer) RefusesMore() bool { return w.Refuses() || w.AtLimit() }

// checkLimit asks the store whether it is full, and logs a change.
func (w *Writer) checkLimit(ctx context.Context) {
	if w.teller == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), capacityInterval)
	defer cancel()
	full := w.teller.Full(ctx)
	w.limitCheckedAt = time.Now()
	// Under load the answer may change with every commit.
	if was := w.atLimit.Swap(full); full && !was && time.Since(w.fullLoggedAt) > stablePeriod {
		w.fullLoggedAt = time.Now()
		w.log.Error("the store is full; messages that must be stored are refused until clients " +
			"have emptied their queues, or the store has more memory")
	}
}

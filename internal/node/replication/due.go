package replication

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
)

// urgency says how soon the changes that have collected must be proposed. Each proposal costs a
// sync on every node, and takes all changes so far with it.
type urgency int32

const (
	nothingDue urgency = iota
	// dueLater is for the acknowledgements of QoS 1 by subscribers. If the node fails before they
	// are proposed, the messages only come again.
	dueLater
	// dueSoon is for new QoS 1 messages, and for the waits that may linger for ack.MaxLinger. Each
	// further step stands for a millisecond less, and the last one for a proposal at once.
	dueSoon
	dueNow = dueSoon + urgency(ack.MaxLinger/time.Millisecond)
)

// dueAfter returns the urgency of a wait that may linger.
func dueAfter(linger time.Duration) urgency { return dueNow - urgency(linger/time.Millisecond) }

// laterDelay is how long changes with dueLater wait for a proposal that takes them along.
const laterDelay = 50 * time.Millisecond

// hurry raises the urgency, and tells Run. It follows the change that it is for.
func (st *Store) hurry(to urgency) {
	for old := st.urgency.Load(); old < int32(to); old = st.urgency.Load() {
		if st.urgency.CompareAndSwap(old, int32(to)) {
			st.signal()
		}
	}
}

// awaitDue returns when the next proposal is due, or when done is closed. The last one has started
// at a given time.
func (st *Store) awaitDue(done <-chan struct{}, timer *time.Timer, last time.Time) {
	began := time.Now()
	for {
		var left time.Duration
		switch due := urgency(st.urgency.Load()); {
		case due == dueLater:
			left = laterDelay - time.Since(began)
		case due >= dueSoon && due < dueNow:
			// All nodes propose at the same multiples of the linger, so that the leader can write
			// their entries together. Clocks that differ only cost more syncs.
			linger := time.Duration(dueNow-due) * time.Millisecond
			late := time.Duration(last.UnixNano()) % linger
			left = linger - late.Abs() - time.Since(last)
		}
		if left <= 0 {
			return
		}
		timer.Reset(left)
		select {
		case <-st.wake:
			timer.Stop()
		case <-timer.C:
		case <-done:
			return
		}
	}
}

package kv

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// A commit writes whole pages and syncs them, however small its changes are. So changes that nobody
// waits for, such as retained QoS 0 messages and the acknowledgements of subscribers, collect for a
// while. The next commit that somebody waits for includes them, so their order holds.

// DefaultWriteDelay is how long changes that nobody waits for collect by default.
const DefaultWriteDelay = 5 * time.Second

// maxLazyBytes is the size from which changes are committed without a delay.
const maxLazyBytes = 1 << 20

// SetDelay lets changes that nobody waits for collect for up to d. It must be called before Run.
func (w *Writer) SetDelay(d time.Duration) { w.delay = d }

// WriteNow is Write for changes that are committed without a delay although nobody waits for them.
func (w *Writer) WriteNow(ops ...Op) {
	w.Write(ops...)
	w.Enqueue(ack.NewPending(func(packets.ReasonCode) {}))
}

// untilDue returns how long the next commit may be put off. It is 0 or less if it is due.
func (w *Writer) untilDue() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.delay <= 0 || len(w.units) == 0 || w.isUrgent() {
		return 0
	}
	left := w.delay - time.Since(w.units[0].since)
	if len(w.waiters) > 0 {
		left = min(left, w.linger-time.Since(w.began))
	}
	return left
}

// mustWake reports whether Run must look at a new change. It sets its timer for the first one after
// a commit. The caller holds mu.
func (w *Writer) mustWake(first bool) bool { return first || w.delay <= 0 || w.isUrgent() }

// isUrgent reports whether the changes must be committed without a delay. The caller holds mu.
func (w *Writer) isUrgent() bool {
	return len(w.waiters) > 0 && w.waiters[0].upTo <= w.urgentUpTo ||
		w.bytes+w.reserved >= maxLazyBytes
}

package client

import "time"

// What has been written cannot be overtaken, whether it waits in the kernel, in a proxy or in a
// modem. So the client keeps only as many bytes in flight as the link carries in a round trip and a
// short time more. It measures that from the broker's answers: each one confirms that all bytes up
// to its packet have arrived.

const (
	// queueingDelay is how long bytes should wait for the link. It is long enough to keep the link
	// busy while the broker stores a group of messages.
	queueingDelay = 400 * time.Millisecond

	// The window starts at half a second of a link with 64 kbit/s.
	initialWindow = 4 << 10
	minWindow     = 2 << 10
	maxWindow     = 64 << 20
	// maxGrowth limits the factor by which the window grows in a round trip, because a traffic
	// shaper lets a short burst pass at any speed.
	maxGrowth = 4

	// baseLifetime is how long the shortest round trip counts, since the route may change.
	baseLifetime = 10 * time.Second
	// slowestRate is the speed in bytes per second that is assumed for a packet that is on its way.
	// A Shoal waits as long for an incomplete packet.
	slowestRate = 1 << 10
)

// window limits the bytes in flight on one connection. Positions count the bytes since its start.
type window struct {
	size      int64
	confirmed int64 // the position up to which the broker has the bytes
	marked    int64 // the end of the last packet that gets an answer

	base   time.Duration // the round trip without queueing
	baseAt time.Time

	// large is the size of the largest packet in flight, and largeEnd where the last such one ends.
	large, largeEnd int64
}

// mark describes a packet that gets an answer.
type mark struct {
	end   int64
	ahead int64     // the bytes in flight when it was sent, including its own
	at    time.Time // zero if the answer says nothing about the speed
}

func newWindow(roundTrip time.Duration, now time.Time) window {
	return window{size: initialWindow, base: roundTrip, baseAt: now}
}

func (w *window) isFull(position int64) bool { return position-w.confirmed >= w.size }

// needsMark reports whether so many bytes get no answer that a PINGREQ must ask for one.
func (w *window) needsMark(position int64) bool { return position-w.marked >= w.size/4 }

// sent notes a PUBLISH of a size that ends at a position.
func (w *window) sent(size, end int64) {
	if size > w.large/2 {
		w.large = max(w.large, size)
		w.largeEnd = end
	}
}

// mark returns the mark for a packet that ends at a position.
func (w *window) mark(end int64, now time.Time) mark {
	w.marked = end
	return mark{end: end, ahead: end - w.confirmed, at: now}
}

// answered adapts the window to the time that an answer has taken.
func (w *window) answered(m mark, now time.Time) {
	w.confirmed = max(w.confirmed, m.end)
	if w.confirmed >= w.largeEnd {
		w.large = 0
	}
	if m.at.IsZero() {
		return
	}
	took := now.Sub(m.at)
	// Only a packet with little ahead of it can show that the round trip has become longer.
	if took <= w.base || m.ahead <= initialWindow && now.Sub(w.baseAt) > baseLifetime {
		w.base = took
		w.baseAt = now
	}
	target := w.base + max(queueingDelay, w.base/2)
	growth := min(maxGrowth, float64(target)/float64(max(took, 1)))
	size := int64(min(float64(m.ahead)*growth, maxWindow))
	if took <= target { // the window may not have been full
		size = max(size, w.size)
	}
	w.size = max(size, minWindow)
}

// uploadTime returns how long the broker may have nothing to answer, because a packet is still on
// its way.
func (w *window) uploadTime() time.Duration {
	return time.Duration(w.large) * time.Second / slowestRate
}

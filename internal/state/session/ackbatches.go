package session

import "time"

// ackBatches finds the window for a client that reads its messages at once, and acknowledges them
// together later, for example when it has written them to a database. Its rate of acknowledgements
// says nothing about what it can take, because the window causes that rate.
//
// Such a client is silent, and then acknowledges most of the window in a moment. The window grows
// each time that happens while messages wait, as long as the client gets faster by it. One that
// needs its time for each message does not, and keeps a small window, so that a PINGRESP reaches it
// soon.
type ackBatches struct {
	window  int     // the least that the client needs, or 0
	ceiling int     // the most for the next batch, or 0
	serial  bool    // the client is no faster with a larger window
	speed   float64 // messages per nanosecond of the last batch

	total uint32 // acknowledgements so far
	last  int64  // time of the last of them, or when nothing was in flight

	// The present run of acknowledgements started at start, after a pause, and has count of them.
	// inFlight is the number of messages at its start, or 0 if none waited or the run is judged.
	start, pause    int64
	count, inFlight int
}

const (
	minBatchPause = int64(100 * time.Millisecond) // between two batches
	batchGrowth   = 4
)

// newAckBatches starts to watch a client that has acknowledged total messages.
func newAckBatches(total uint32, now int64) *ackBatches {
	return &ackBatches{total: total, last: now, start: now}
}

// windowFor returns the window for the client, given the one that its rate suggests. b may be nil.
func (b *ackBatches) windowFor(byRate int) int {
	switch {
	case b == nil:
		return byRate
	case b.ceiling > 0:
		return min(byRate, b.ceiling)
	}
	return max(byRate, b.window)
}

// observe is called before messages are sent, with the acknowledgements so far, the messages that
// are still in flight, and whether others wait.
func (b *ackBatches) observe(total uint32, inFlight int, waiting bool, now int64) {
	n := int(total - b.total)
	if n == 0 {
		if inFlight == 0 {
			b.last = now
		}
		return
	}
	if pause := now - b.last; pause >= minBatchPause {
		if b.inFlight > 0 { // the last run was no batch
			b.window /= 2
			b.ceiling = 0
		}
		b.start = now
		b.pause = pause
		b.count = 0
		b.inFlight = 0
		if waiting {
			b.inFlight = inFlight + n
		}
	}
	b.total = total
	b.last = now
	b.count += n
	switch lasted := now - b.start; {
	case lasted > max(b.pause, int64(time.Second)): // it acknowledges steadily
		b.window = 0
		b.ceiling = 0
		b.inFlight = 0
	case b.inFlight > 0 && 2*b.count >= b.inFlight && lasted <= b.pause/8:
		b.judgeBatch()
	}
}

func (b *ackBatches) judgeBatch() {
	speed := float64(b.inFlight) / float64(b.pause)
	switch {
	case b.serial:
	case b.ceiling > 0: // the smaller window shows whether the speed depends on it
		b.serial = 1.5*speed > b.speed
		if !b.serial {
			b.window = batchGrowth * batchGrowth * b.inFlight
		}
		b.ceiling = 0
	case b.window == 0 || speed > 1.5*b.speed:
		b.window = batchGrowth * b.inFlight
	default: // the earlier batch may also have been a short one
		b.window = 0
		b.ceiling = max(1, b.inFlight/batchGrowth)
	}
	b.speed = speed
	b.inFlight = 0
}

package pace

import "time"

const (
	// MaxDelay is the longest delay for one message.
	MaxDelay = 2 * time.Second
	// Stalled is the time without progress after which the subscriber of a queue that is not empty
	// is considered to have stopped.
	Stalled = 2 * time.Second
	// startup is how much longer a subscriber that has just connected may take for its first
	// acknowledgement.
	startup = 3 * time.Second
	// Grace is how long a subscriber may delay messages that others wait for.
	Grace = 3 * time.Second

	window  = 100 * time.Millisecond // duration over which a rate is measured
	recent  = 20 * time.Millisecond  // age from which on an unfinished window has a rate
	old     = 2 * time.Second        // age from which on a window has no rate any more
	unknown = 2 * recent             // the delay while no rate is known
	least   = time.Millisecond
)

// Progress measures how fast a queue is emptied. Times are Unix nanoseconds. It must not be used
// concurrently. The zero value is for an empty queue.
type Progress struct {
	taken uint64 // number of messages that have left the queue
	seen  uint64 // taken at the last look
	last  int64  // when progress was last seen, or the queue was empty

	began int64   // when the window began
	at    uint64  // taken when the window began
	rate  float64 // messages per second in the previous window; 0 if unknown

	behind int64 // since when the subscriber has been too slow; 0 if it is not
	slow   int64 // when it was last too slow
	full   int64 // since when the queue has been full or nearly full; 0 if it is not
}

// Empty records that the queue is empty at now.
func (p *Progress) Empty(now int64) {
	p.last = now
	p.seen = p.taken
	p.began = now
	p.at = p.taken
	p.rate = 0
	p.CaughtUp()
}

// Start records that a subscriber has connected to a queue that is not empty.
func (p *Progress) Start(now int64) {
	p.Empty(now)
	p.last += int64(startup)
}

// IsStarting reports whether Start has been called within the last few seconds.
func (p *Progress) IsStarting(now int64) bool { return now < p.last }

// CaughtUp records that the queue has space again for some time.
func (p *Progress) CaughtUp() { p.behind, p.full = 0, 0 }

// IsStalled reports whether the subscriber had stopped at the last Look.
func (p *Progress) IsStalled(now int64) bool { return time.Duration(now-p.last) >= Stalled }

// SinceProgress returns how long ago the subscriber was last seen to take a message.
func (p *Progress) SinceProgress(now int64) time.Duration {
	p.Look(now)
	return time.Duration(now - p.last)
}

// Lags records that the queue is full, and reports whether it has not caught up for Grace.
func (p *Progress) Lags(now int64) bool {
	if p.full == 0 {
		p.full = now
	}
	return time.Duration(now-p.full) >= Grace
}

// Taken records that a message has left the queue because its subscriber has it.
func (p *Progress) Taken() { p.taken++ }

// Look records the progress at now. It must be called for new messages while the queue is nearly
// full. The callers may have read the clock some time ago, and at different times.
func (p *Progress) Look(now int64) {
	if p.taken != p.seen {
		p.seen = p.taken
		p.last = max(p.last, now)
	}
	since := time.Duration(now - p.began)
	if since < window {
		return
	}
	p.rate = 0
	if since < old {
		p.rate = float64(p.taken-p.at) / since.Seconds()
	}
	p.began = now
	p.at = p.taken
}

// Delay returns how long it probably takes until this number of messages has left the queue, at
// most MaxDelay. It returns false if publishers must not wait, because the subscriber has stopped
// or has been too slow for MaxDelay. A subscriber may be slow for a short time because the messages
// that fill its queue also keep its process busy.
func (p *Progress) Delay(messages int, now int64) (time.Duration, bool) {
	p.Look(now)
	if p.IsStalled(now) {
		return 0, false
	}
	rate := p.rate
	if since := time.Duration(now - p.began); since >= recent {
		rate = max(rate, float64(p.taken-p.at)/since.Seconds())
	}
	if rate == 0 {
		return unknown, true
	}
	seconds := float64(messages) / rate
	if seconds > MaxDelay.Seconds() {
		if p.behind == 0 || time.Duration(now-p.slow) > Stalled/2 {
			p.behind = now
		}
		p.slow = now
		return MaxDelay, time.Duration(now-p.behind) < MaxDelay
	}
	return max(least, time.Duration(seconds*float64(time.Second))), true
}

// Pressure is what a queue asks of the publisher of a message. The zero value is for a queue that
// has space.
type Pressure struct {
	// Delay is how long the publisher's acknowledgement must be delayed, whether the queue took the
	// message or not.
	Delay time.Duration
	// Full is set if the queue is at its limits. Overfull is set if it is far over them, and means
	// that the publisher should not be read for a while.
	Full, Overfull bool
	// Lags is set if the subscriber has used up its Grace.
	Lags bool
}

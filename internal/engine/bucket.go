package engine

import (
	"math"
	"time"
)

// bucket is a token bucket. It gets rate tokens per second, up to burst. It is not safe for
// concurrent use.
type bucket struct {
	rate, burst float64
	tokens      float64
	at          time.Time
}

// newBucket returns a full bucket. If burst is 0, it is the number of tokens per second, but at
// least 1.
func newBucket(rate float64, burst int, now time.Time) bucket {
	b := bucket{rate: rate, burst: float64(burst), at: now}
	if burst == 0 {
		b.burst = max(1, rate)
	}
	b.tokens = b.burst
	return b
}

func (b *bucket) fill(now time.Time) {
	if passed := now.Sub(b.at); passed > 0 {
		b.tokens = min(b.burst, b.tokens+passed.Seconds()*b.rate)
		b.at = now
	}
}

// has reports whether there are n tokens. If n is larger than the burst, a full bucket is enough.
func (b *bucket) has(n float64, now time.Time) bool {
	b.fill(now)
	return b.tokens >= min(n, b.burst)
}

// take removes n tokens and returns how long it takes until the balance is no longer negative.
func (b *bucket) take(n float64, now time.Time) (wait time.Duration) {
	b.fill(now)
	if b.tokens -= n; b.tokens >= 0 {
		return 0
	}
	return time.Duration(min(math.Ceil(-b.tokens/b.rate*float64(time.Second)),
		float64(longestWait)))
}

// longestWait avoids overflows when durations are added.
const longestWait = 24 * time.Hour

// full reports whether the bucket is full, which means that it can be replaced by a new one.
func (b *bucket) full(now time.Time) bool {
	b.fill(now)
	return b.tokens >= b.burst
}

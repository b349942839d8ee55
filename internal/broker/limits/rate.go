package limits

import (
	"fmt"
	"math"
	"sync"
	"time"
)

// RateLimits is the internal form of shoal.RateLimits, which has the documentation.
type RateLimits struct {
	Client    RateLimit
	Listener  RateLimit
	Listeners map[string]RateLimit
}

// RateLimit is the internal form of shoal.RateLimit, which has the documentation.
type RateLimit struct {
	MessagesPerSecond float64
	MessagesBurst     int
	BytesPerSecond    float64
	BytesBurst        int
	Action            RateAction
}

// RateAction is the internal form of shoal.RateAction, which has the documentation.
type RateAction byte

// The values of RateAction, which are those of package shoal.
const (
	RateWait RateAction = iota
	RateRefuse
	RateDisconnect
)

// IsZero reports whether l limits nothing.
func (l *RateLimit) IsZero() bool { return l.MessagesPerSecond == 0 && l.BytesPerSecond == 0 }

// RateLimiters are the limiters of a broker.
type RateLimiters struct {
	cfg RateLimits

	mu        sync.Mutex
	listeners map[string]*RateLimiter
}

// NewRateLimiters returns nil if cfg has no limits.
func NewRateLimiters(cfg *RateLimits) *RateLimiters {
	if cfg.Client.IsZero() && cfg.Listener.IsZero() && len(cfg.Listeners) == 0 {
		return nil
	}
	return &RateLimiters{cfg: *cfg, listeners: make(map[string]*RateLimiter)}
}

// ofListener returns the limiter that all connections of a listener share, or nil if the
// listener has no limit.
func (r *RateLimiters) ofListener(listener string, now time.Time) *RateLimiter {
	limit := r.cfg.Listener
	if own, ok := r.cfg.Listeners[listener]; ok {
		limit = own
	}
	if limit.IsZero() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.listeners[listener]
	if l == nil {
		l = newLimiter(&limit, now)
		r.listeners[listener] = l
	}
	return l
}

// Limiters returns the limiters of a new connection: its own, and that of its listener. own
// replaces the limit for each client. Both r and own may be nil.
func (r *RateLimiters) Limiters(own *RateLimit, listener string) (list []*RateLimiter) {
	now := time.Now()
	if own == nil && r != nil {
		own = &r.cfg.Client
	}
	if own != nil && !own.IsZero() {
		list = append(list, newLimiter(own, now))
	}
	if r == nil {
		return list
	}
	if l := r.ofListener(listener, now); l != nil {
		list = append(list, l)
	}
	return list
}

// RateLimiter applies a RateLimit to one connection or to one listener.
type RateLimiter struct {
	limit *RateLimit

	mu              sync.Mutex
	messages, bytes bucket
}

// Limit returns the limit that is applied. The caller must not change it.
func (l *RateLimiter) Limit() *RateLimit { return l.limit }

func newLimiter(l *RateLimit, now time.Time) *RateLimiter {
	return &RateLimiter{
		limit: l, messages: newBucket(l.MessagesPerSecond, l.MessagesBurst, now),
		bytes: newBucket(l.BytesPerSecond, l.BytesBurst, now),
	}
}

// Allow counts a message and returns how long the message must wait. If mayWait is false and the
// message exceeds the limit, Allow counts nothing and returns false.
func (l *RateLimiter) Allow(size int, mayWait bool, now time.Time) (wait time.Duration, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	messages, bytes := l.limit.MessagesPerSecond > 0, l.limit.BytesPerSecond > 0
	if !mayWait && ((messages && !l.messages.has(1, now)) ||
		(bytes && !l.bytes.has(float64(size), now))) {
		return 0, false
	}
	if messages {
		wait = l.messages.take(1, now)
	}
	if bytes {
		wait = max(wait, l.bytes.take(float64(size), now))
	}
	if !mayWait {
		wait = 0 // the packet is larger than the burst; see BytesBurst
	}
	return wait, true
}

// Text returns the Reason String for a client that exceeds the limit.
func (l *RateLimit) Text() string {
	switch {
	case l.BytesPerSecond == 0:
		return fmt.Sprintf("more than %v messages a second; publish more slowly",
			l.MessagesPerSecond)
	case l.MessagesPerSecond == 0:
		return fmt.Sprintf("more than %v bytes a second; publish more slowly", l.BytesPerSecond)
	}
	return fmt.Sprintf("more than %v messages or %v bytes a second; publish more slowly",
		l.MessagesPerSecond, l.BytesPerSecond)
}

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
	b.tokens -= n
	if b.tokens >= 0 {
		return 0
	}
	return time.Duration(min(math.Ceil(-b.tokens/b.rate*float64(time.Second)),
		float64(maxWait)))
}

// maxWait avoids overflows when durations are added.
const maxWait = 24 * time.Hour

// full reports whether the bucket is full, which means that it can be replaced by a new one.
func (b *bucket) full(now time.Time) bool {
	b.fill(now)
	return b.tokens >= b.burst
}

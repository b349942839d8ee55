package engine

import (
	"fmt"
	"sync"
	"time"

	"github.com/shoalmq/shoal/packets"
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

func (l *RateLimit) isZero() bool { return l.MessagesPerSecond == 0 && l.BytesPerSecond == 0 }

// rateLimits are the limiters of a broker.
type rateLimits struct {
	cfg RateLimits

	mu        sync.Mutex
	listeners map[string]*limiter
}

// newRateLimits returns nil if cfg has no limits.
func newRateLimits(cfg *RateLimits) *rateLimits {
	if cfg.Client.isZero() && cfg.Listener.isZero() && len(cfg.Listeners) == 0 {
		return nil
	}
	return &rateLimits{cfg: *cfg, listeners: make(map[string]*limiter)}
}

// ofListener returns the limiter that all connections of a listener share, or nil if the
// listener has no limit.
func (r *rateLimits) ofListener(listener string, now time.Time) *limiter {
	limit := r.cfg.Listener
	if own, ok := r.cfg.Listeners[listener]; ok {
		limit = own
	}
	if limit.isZero() {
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

// takeRates sets the limiters of the connection: its own, from the Authenticator or from r, and
// that of its listener. r may be nil.
func (c *conn) takeRates(r *rateLimits) { c.rates, c.rate = r, r.limiters(c.ownRate, c.listener) }

// limiters returns the limiters of a new connection: its own, and that of its listener. own
// replaces the limit for each client. Both r and own may be nil.
func (r *rateLimits) limiters(own *RateLimit, listener string) (list []*limiter) {
	now := time.Now()
	if own == nil && r != nil {
		own = &r.cfg.Client
	}
	if own != nil && !own.isZero() {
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

// limiter applies a RateLimit to one connection or to one listener.
type limiter struct {
	limit *RateLimit

	mu              sync.Mutex
	messages, bytes bucket
}

func newLimiter(l *RateLimit, now time.Time) *limiter {
	return &limiter{
		limit: l, messages: newBucket(l.MessagesPerSecond, l.MessagesBurst, now),
		bytes: newBucket(l.BytesPerSecond, l.BytesBurst, now),
	}
}

// pass counts a message and returns how long the message must wait. If mayWait is false and the
// message exceeds the limit, pass counts nothing and returns false.
func (l *limiter) pass(size int, mayWait bool, now time.Time) (wait time.Duration, ok bool) {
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

// ration applies the rate limits to a PUBLISH. It waits if the limits say so, or returns the
// reason code with which to refuse the packet.
func (c *conn) ration(sc *scratch, p *packets.Publish) packets.ReasonCode {
	var wait time.Duration
	for _, l := range c.rate {
		mayWait := l.limit.Action == RateWait || (l.limit.Action == RateRefuse &&
			c.version < packets.V5)
		w, ok := l.pass(sc.size, mayWait, sc.now)
		if ok {
			wait = max(wait, w)
			continue
		}
		sc.reason = l.limit.text()
		c.tooFast = l.limit.Action == RateDisconnect
		return c.dropPublish(p, DropRateLimited, packets.QuotaExceeded)
	}
	if wait > 0 {
		sc.flush()
		c.pause(wait)
		sc.now = time.Now()
		sc.nano = sc.b.nano()
		c.lastRead, c.lastBytes = sc.now, sc.now
	}
	return packets.Success
}

func (l *RateLimit) text() string {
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

// pause blocks the reader for d, or until the connection is to be closed.
func (c *conn) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for c.order.Load() == nil {
		select {
		case <-timer.C:
			return
		case <-c.wake: // also woken for acknowledgements
		case <-c.b.life.Done():
			return
		}
	}
}

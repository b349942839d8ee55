package limits

import (
	"sync"
	"sync/atomic"
	"time"
)

// sharedRateLimiter is one node's copy of rates that hold for several nodes together. Each copy has
// the whole rates, and is charged for what the other nodes have consumed. So the sum is right
// however the clients are spread, and only a burst can be taken on each node. The zero value has no
// limit.
type sharedRateLimiter struct {
	limited atomic.Bool
	waits   atomic.Uint64

	mu              sync.Mutex
	messages, bytes bucket // with a rate of 0 if there is none
	// These are what Take has counted since takeConsumed.
	consumedMessages, consumedBytes uint64
}

// Set sets the rates for each second. 0 means no limit. A burst is what a second allows.
func (l *sharedRateLimiter) Set(messages, bytes float64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if messages != l.messages.rate {
		l.messages = newBucket(messages, 0, now)
	}
	if bytes != l.bytes.rate {
		l.bytes = newBucket(bytes, 0, now)
	}
	l.limited.Store(messages > 0 || bytes > 0)
}

// isLimited reports whether there is a rate. Without one, Take need not be called.
func (l *sharedRateLimiter) isLimited() bool { return l.limited.Load() }

// Take counts a message, and returns how long it must wait.
func (l *sharedRateLimiter) Take(size int, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.consumedMessages++
	l.consumedBytes += uint64(size)
	wait := l.take(1, float64(size), now)
	if wait > 0 {
		l.waits.Add(1)
	}
	return wait
}

// Waits returns how many messages have had to wait.
func (l *sharedRateLimiter) Waits() uint64 { return l.waits.Load() }

// Return undoes Take. Other nodes may have been charged for the message already.
func (l *sharedRateLimiter) Return(size int, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.take(-1, -float64(size), now)
	l.consumedMessages -= min(l.consumedMessages, 1)
	l.consumedBytes -= min(l.consumedBytes, uint64(size))
}

// Charge counts what another node has consumed.
func (l *sharedRateLimiter) Charge(messages, bytes uint64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.take(float64(messages), float64(bytes), now)
}

func (l *sharedRateLimiter) take(messages, bytes float64, now time.Time) (wait time.Duration) {
	if l.messages.rate > 0 {
		wait = l.messages.take(messages, now)
	}
	if l.bytes.rate > 0 {
		wait = max(wait, l.bytes.take(bytes, now))
	}
	return wait
}

// takeConsumed returns what Take has counted since the last call.
func (l *sharedRateLimiter) takeConsumed() (messages, bytes uint64) {
	if !l.limited.Load() {
		return 0, 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	messages, bytes = l.consumedMessages, l.consumedBytes
	l.consumedMessages = 0
	l.consumedBytes = 0
	return messages, bytes
}

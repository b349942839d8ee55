package password

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Limiter limits how many slow hashes are computed concurrently. Use one for all authenticators
// of a process.
type Limiter struct {
	slots    chan struct{}
	waiting  atomic.Int64
	verified atomic.Uint64
	gaveUp   atomic.Uint64

	mu    sync.Mutex
	hosts map[string]*host // those with passwords that wait or are verified
}

// host limits how many passwords from one address compete with those from others.
type host struct {
	slots chan struct{}
	users int
}

// NewLimiter returns a Limiter for n concurrent hashes. If n is 0 or less, it is one less than the
// number of processors, but at least one. Each hash may use up to 256 MiB of memory. If the Go
// runtime has a memory limit, a hash also waits while it and the running hashes together would need
// more than a sixth of that limit.
func NewLimiter(n int) *Limiter {
	if n <= 0 {
		n = max(1, runtime.GOMAXPROCS(0)-1)
	}
	return &Limiter{slots: make(chan struct{}, n), hosts: make(map[string]*host)}
}

// Verify calls h.Verify as soon as the limit allows it. Fast hashes do not wait. If ctx ends
// first, Verify returns its error. With the context that an Authenticator gets, the wait does not
// count against the ConnectTimeout of the client, for up to two minutes.
func (l *Limiter) Verify(ctx context.Context, h *Hash, password []byte) (bool, error) {
	if !h.Slow() {
		return h.Verify(password), nil
	}
	if err := l.wait(ctx, l.slots); err != nil {
		return false, err
	}
	defer func() { <-l.slots }()
	l.verified.Add(1)
	return h.Verify(password), nil
}

// VerifyFrom is like Verify, for a password from the given address. The addresses take turns, so
// that many passwords from one of them do not delay the clients of others.
func (l *Limiter) VerifyFrom(ctx context.Context, address string, h *Hash,
	password []byte,
) (bool, error) {
	if !h.Slow() {
		return h.Verify(password), nil
	}
	own := l.enter(address)
	defer l.leave(address, own)
	if err := l.wait(ctx, own.slots); err != nil {
		return false, err
	}
	defer func() { <-own.slots }()
	return l.Verify(ctx, h, password)
}

// wait takes one of the slots.
func (l *Limiter) wait(ctx context.Context, slots chan struct{}) error {
	l.waiting.Add(1)
	err := syncx.WaitInLine(ctx, slots)
	l.waiting.Add(-1)
	if err != nil {
		l.gaveUp.Add(1)
	}
	return err
}

func (l *Limiter) enter(address string) *host {
	l.mu.Lock()
	defer l.mu.Unlock()
	own := l.hosts[address]
	if own == nil {
		own = &host{slots: make(chan struct{}, cap(l.slots))}
		l.hosts[address] = own
	}
	own.users++
	return own
}

func (l *Limiter) leave(address string, own *host) {
	l.mu.Lock()
	defer l.mu.Unlock()
	own.users--
	if own.users == 0 {
		delete(l.hosts, address)
	}
}

// LimiterStats are the statistics of a [Limiter].
type LimiterStats struct {
	Slots    int    // maximum number of concurrent hashes
	Busy     int    // hashes that are being computed
	Waiting  int    // passwords that are waiting
	Verified uint64 // slow hashes that were computed
	GaveUp   uint64 // passwords whose context ended before their turn
}

// Stats returns the current statistics.
func (l *Limiter) Stats() LimiterStats {
	return LimiterStats{
		Slots: cap(l.slots), Busy: len(l.slots), Waiting: int(l.waiting.Load()),
		Verified: l.verified.Load(), GaveUp: l.gaveUp.Load(),
	}
}

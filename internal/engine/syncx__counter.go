package engine

import (
	"context"
	"sync"
	"sync/atomic"
)

// watchedCount lets goroutines wait until this node has applied a number of commands of the
// replicated log. All nodes count alike. Indexes would not do: one entry of the log may have many
// commands, and all of them have its index.
type watchedCount struct {
	count   func() uint64
	waiting atomic.Int32 // callers of await

	mu      sync.Mutex
	changed broadcast
}

// notify is called after count has changed.
func (a *watchedCount) notify() {
	if a.waiting.Load() == 0 {
		return // who begins to wait now sees the new count
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.changed.wakeAll()
}

// await returns when this node has applied as many commands as want.
func (a *watchedCount) await(ctx context.Context, want uint64) error {
	if a.count() >= want {
		return nil
	}
	a.waiting.Add(1)
	defer a.waiting.Add(-1)
	return a.changed.until(ctx, &a.mu, func() bool { return a.count() >= want })
}

// follow makes a wait for the value that count returns. count must not block.
func (a *watchedCount) follow(count func() uint64) { a.count = count }

// storeMax sets v to value, unless it is greater already.
func storeMax(v *atomic.Uint64, value uint64) {
	for now := v.Load(); now < value; now = v.Load() {
		if v.CompareAndSwap(now, value) {
			return
		}
	}
}

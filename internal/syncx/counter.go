package syncx

import (
	"context"
	"sync"
	"sync/atomic"
)

// WatchedCount lets goroutines wait until this node has applied a number of commands of the
// replicated log. All nodes count alike. Indexes would not do: one entry of the log may have many
// commands, and all of them have its index.
type WatchedCount struct {
	count   func() uint64
	waiting atomic.Int32 // callers of await

	mu      sync.Mutex
	changed Broadcast
}

// Notify is called after count has changed.
func (a *WatchedCount) Notify() {
	if a.waiting.Load() == 0 {
		return // who begins to wait now sees the new count
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.changed.WakeAll()
}

// Await returns when this node has applied as many commands as want.
func (a *WatchedCount) Await(ctx context.Context, want uint64) error {
	if a.count() >= want {
		return nil
	}
	a.waiting.Add(1)
	defer a.waiting.Add(-1)
	return a.changed.Until(ctx, &a.mu, func() bool { return a.count() >= want })
}

// Follow makes a wait for the value that count returns. count must not block.
func (a *WatchedCount) Follow(count func() uint64) { a.count = count }

// StoreMax sets v to value, unless it is greater already.
func StoreMax(v *atomic.Uint64, value uint64) {
	for now := v.Load(); now < value; now = v.Load() {
		if v.CompareAndSwap(now, value) {
			return
		}
	}
}

package engine

import (
	"context"
	"sync"
	"sync/atomic"
)

// appliedCommands lets goroutines wait until this node has applied a number of commands of the
// replicated log. All nodes count alike. Indexes would not do: one entry of the log may have many
// commands, and all of them have its index.
type appliedCommands struct {
	count   func() uint64
	waiting atomic.Int32 // callers of await

	mu      sync.Mutex
	changed chan struct{} // closed when count has changed; nil when nobody waits
}

// stir is called after count has changed.
func (a *appliedCommands) stir() {
	if a.waiting.Load() == 0 {
		return // who begins to wait now sees the new count
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changed != nil {
		close(a.changed)
		a.changed = nil
	}
}

// await returns when this node has applied as many commands as want.
func (a *appliedCommands) await(ctx context.Context, want uint64) error {
	if a.count() >= want {
		return nil
	}
	a.waiting.Add(1)
	defer a.waiting.Add(-1)
	for {
		a.mu.Lock()
		if a.changed == nil {
			a.changed = make(chan struct{})
		}
		changed := a.changed
		a.mu.Unlock()
		if a.count() >= want {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

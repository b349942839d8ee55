// Package burst lets messages that a bridge publishes one by one share the writes to their
// subscribers, as the packets of a client do that arrive together.
package burst

import (
	"context"
	"sync"
	"time"
)

// LongestDelay is how long a write waits if the bridge does not call Flush, for example because it
// waits for the store.
const LongestDelay = time.Millisecond

// Burst collects writes. All methods may be called concurrently.
type Burst struct {
	mu     sync.Mutex
	writes []func()
	timer  *time.Timer
}

type key struct{}

// With returns a context for the messages of a Burst.
func With(ctx context.Context, b *Burst) context.Context { return context.WithValue(ctx, key{}, b) }

// Of returns the Burst of a context, or nil.
func Of(ctx context.Context) *Burst {
	b, _ := ctx.Value(key{}).(*Burst)
	return b
}

// Add has write called by the next Flush, or after LongestDelay.
func (b *Burst) Add(write func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes = append(b.writes, write)
	switch {
	case b.timer == nil:
		b.timer = time.AfterFunc(LongestDelay, b.Flush)
	case len(b.writes) == 1:
		b.timer.Reset(LongestDelay)
	}
}

// Flush makes the writes. The bridge calls it before it waits for more messages.
func (b *Burst) Flush() {
	b.mu.Lock()
	writes := b.writes
	b.writes = nil
	if len(writes) > 0 {
		b.timer.Stop()
	}
	b.mu.Unlock()
	for _, write := range writes {
		write()
	}
}

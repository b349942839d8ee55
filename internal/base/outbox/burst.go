package outbox

import (
	"context"
	"sync"
	"time"
)

// MaxBurstDelay is how long a write waits if the bridge does not call Flush, for example because it
// waits for the store.
const MaxBurstDelay = time.Millisecond

// Burst lets messages that a bridge publishes one by one share the writes to their subscribers, as
// the packets of a client do that arrive together. All methods may be called concurrently.
type Burst struct {
	mu     sync.Mutex
	writes []func()
	timer  *time.Timer
}

type key struct{}

// WithBurst returns a context for the messages of a Burst.
func WithBurst(ctx context.Context, b *Burst) context.Context {
	return context.WithValue(ctx, key{}, b)
}

// BurstOf returns the Burst of a context, or nil.
func BurstOf(ctx context.Context) *Burst {
	b, _ := ctx.Value(key{}).(*Burst)
	return b
}

// Add has write called by the next Flush, or after MaxBurstDelay.
func (b *Burst) Add(write func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes = append(b.writes, write)
	switch {
	case b.timer == nil:
		b.timer = time.AfterFunc(MaxBurstDelay, b.Flush)
	case len(b.writes) == 1:
		b.timer.Reset(MaxBurstDelay)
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

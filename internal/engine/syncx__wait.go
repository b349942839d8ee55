package engine

import (
	"context"
	"sync"
	"time"
)

// notify wakes the goroutine that receives from wake, which must have a buffer of one. It never
// blocks: several calls may result in one wake-up.
func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// sleep waits for d. It returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// broadcast wakes all goroutines that wait for a change of some state. It is guarded by the lock
// of that state. Unlike sync.Cond it can be used in a select. The zero value is ready.
type broadcast struct {
	changed chan struct{} // nil while nobody waits
}

// next returns a channel that the next call of wakeAll closes. The caller holds the lock.
func (b *broadcast) next() <-chan struct{} {
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	return b.changed
}

// wakeAll wakes those who wait. The caller holds the lock.
func (b *broadcast) wakeAll() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// until waits until done returns true, or returns the error of ctx. It calls done with mu held, at
// once and after each wakeAll. The caller does not hold mu.
func (b *broadcast) until(ctx context.Context, mu sync.Locker, done func() bool) error {
	for {
		mu.Lock()
		if done() {
			mu.Unlock()
			return nil
		}
		changed := b.next()
		mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// batcher collects items from any goroutine for one goroutine that handles them in batches. While
// it handles one batch, the next one grows.
type batcher[T any] struct {
	mu    sync.Mutex
	items []T
	wake  chan struct{}
}

// newBatcher returns an empty batcher.
func newBatcher[T any]() *batcher[T] { return &batcher[T]{wake: make(chan struct{}, 1)} }

// add adds an item to the next batch. It never blocks.
func (b *batcher[T]) add(item T) {
	b.mu.Lock()
	b.items = append(b.items, item)
	b.mu.Unlock()
	notify(b.wake)
}

// wait returns true when there may be items, and false when ctx ends.
func (b *batcher[T]) wait(ctx context.Context) bool {
	select {
	case <-b.wake:
		return true
	case <-ctx.Done():
		return false
	}
}

// take removes and returns all items, in the order in which they were added.
func (b *batcher[T]) take() []T {
	b.mu.Lock()
	defer b.mu.Unlock()
	items := b.items
	b.items = nil
	return items
}

// contextWhile returns a context that ends when holds returns false.
func contextWhile(ctx context.Context, holds func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	var watch func()
	watch = func() {
		if !holds() {
			cancel()
		} else if ctx.Err() == nil {
			time.AfterFunc(watchInterval, watch)
		}
	}
	time.AfterFunc(watchInterval, watch)
	return ctx, cancel
}

// watchInterval is the time between two checks of contextWhile.
const watchInterval = 50 * time.Millisecond

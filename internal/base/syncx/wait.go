package syncx

import (
	"context"
	"sync"
	"time"
)

// Notify wakes the goroutine that receives from wake, which must have a buffer of one. It never
// blocks: several calls may result in one wake-up.
func Notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// Await receives one value from ch, or returns the error of ctx if that ends first.
func Await[T any](ctx context.Context, ch <-chan T) error {
	select {
	case <-ch:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// IsClosed reports whether a channel on which nobody sends has been closed.
func IsClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// Sleep waits for d. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// Broadcast wakes all goroutines that wait for a change of some state. It is guarded by the lock
// of that state. Unlike sync.Cond it can be used in a select. The zero value is ready.
type Broadcast struct {
	changed chan struct{} // nil while nobody waits
}

// Next returns a channel that the next call of WakeAll closes. The caller holds the lock.
func (b *Broadcast) Next() <-chan struct{} {
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	return b.changed
}

// WakeAll wakes those who wait. The caller holds the lock.
func (b *Broadcast) WakeAll() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// Until waits until done returns true, or returns the error of ctx. It calls done with mu held, at
// once and after each WakeAll. The caller does not hold mu.
func (b *Broadcast) Until(ctx context.Context, mu sync.Locker, done func() bool) error {
	for {
		mu.Lock()
		if done() {
			mu.Unlock()
			return nil
		}
		changed := b.Next()
		mu.Unlock()
		if err := Await(ctx, changed); err != nil {
			return err
		}
	}
}

// Batcher collects items from any goroutine for one goroutine that handles them in batches. While
// it handles one batch, the next one grows.
type Batcher[T any] struct {
	mu    sync.Mutex
	items []T
	wake  chan struct{}
}

// NewBatcher returns an empty batcher.
func NewBatcher[T any]() *Batcher[T] { return &Batcher[T]{wake: make(chan struct{}, 1)} }

// Add adds an item to the next batch. It never blocks.
func (b *Batcher[T]) Add(item T) {
	b.mu.Lock()
	b.items = append(b.items, item)
	b.mu.Unlock()
	Notify(b.wake)
}

// Wait returns true when there may be items, and false when ctx ends.
func (b *Batcher[T]) Wait(ctx context.Context) bool { return Await(ctx, b.wake) == nil }

// Added is Wait for a select statement: the channel has an element when there may be items.
func (b *Batcher[T]) Added() <-chan struct{} { return b.wake }

// Take removes and returns all items, in the order in which they were added.
func (b *Batcher[T]) Take() []T {
	b.mu.Lock()
	defer b.mu.Unlock()
	items := b.items
	b.items = nil
	return items
}

// ContextWhile returns a context that ends when holds returns false.
func ContextWhile(ctx context.Context, holds func() bool) (context.Context, context.CancelFunc) {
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

// watchInterval is the time between two checks of ContextWhile.
const watchInterval = 50 * time.Millisecond

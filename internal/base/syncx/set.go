package syncx

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// SetBatcher is a Batcher whose batches have each item only once, and in no order.
type SetBatcher[T comparable] struct {
	mu    sync.Mutex
	items map[T]struct{}
	wake  chan struct{}
}

// NewSetBatcher returns an empty batcher.
func NewSetBatcher[T comparable]() *SetBatcher[T] {
	return &SetBatcher[T]{items: make(map[T]struct{}), wake: make(chan struct{}, 1)}
}

// Add adds an item to the next batch. It never blocks, and the caller may hold any lock.
func (b *SetBatcher[T]) Add(item T) {
	b.mu.Lock()
	b.items[item] = struct{}{}
	b.mu.Unlock()
	Notify(b.wake)
}

// Wait returns true when there may be items, and false when ctx ends.
func (b *SetBatcher[T]) Wait(ctx context.Context) bool { return Await(ctx, b.wake) == nil }

// Added is Wait for a select statement: the channel has an element when there may be items.
func (b *SetBatcher[T]) Added() <-chan struct{} { return b.wake }

// Take removes and returns all items.
func (b *SetBatcher[T]) Take() []T {
	b.mu.Lock()
	items := b.items
	b.items = make(map[T]struct{})
	b.mu.Unlock()
	return slices.Collect(maps.Keys(items))
}

package syncx

import (
	"context"
	"sync"
	"sync/atomic"
)

// InFlight waits for operations that have started, such as the routing of messages, without a lock
// around them. There are two counters. An operation counts in the one that is current when it
// starts, and Wait switches to the other one and waits until the first is 0.
type InFlight struct {
	phase  atomic.Uint32
	active [2]atomic.Int64
	empty  chan struct{}
	turn   chan struct{} // one caller of Wait at a time
}

// Init prepares a zero InFlight.
func (f *InFlight) Init() {
	f.empty = make(chan struct{}, 1)
	f.turn = make(chan struct{}, 1)
}

// Enter counts an operation that starts. The result is for Leave.
func (f *InFlight) Enter() uint32 {
	for {
		p := f.phase.Load()
		f.active[p&1].Add(1)
		if f.phase.Load() == p {
			return p
		}
		f.Leave(p)
	}
}

// Leave counts the end of the operation for which Enter has returned p.
func (f *InFlight) Leave(p uint32) {
	if f.active[p&1].Add(-1) == 0 {
		Notify(f.empty)
	}
}

// Wait returns when all operations that had entered before have left.
func (f *InFlight) Wait(ctx context.Context) error {
	select {
	case f.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-f.turn }()
	// The last caller may have stopped waiting before its counter was 0.
	if err := f.drain(ctx, f.phase.Load()+1); err != nil {
		return err
	}
	return f.drain(ctx, f.phase.Add(1)-1)
}

// drain returns when the counter of a phase that is not current is 0.
func (f *InFlight) drain(ctx context.Context, phase uint32) error {
	for f.active[phase&1].Load() != 0 {
		select {
		case <-f.empty:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// PendingCount counts operations in progress. Unlike with a sync.WaitGroup, one may start while
// another goroutine waits.
type PendingCount struct {
	mu   sync.Mutex
	n    int
	none Broadcast
}

// Add counts an operation that starts.
func (c *PendingCount) Add() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n++
}

// Go calls fn on a new goroutine, and counts it as an operation.
func (c *PendingCount) Go(fn func()) {
	c.Add()
	go func() {
		defer c.Done()
		fn()
	}()
}

// Done counts an operation that has ended.
func (c *PendingCount) Done() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n--
	if c.n == 0 {
		c.none.WakeAll()
	}
}

// Await returns when no operation is in progress, or when ctx ends.
func (c *PendingCount) Await(ctx context.Context) {
	c.mu.Lock()
	if c.n == 0 {
		c.mu.Unlock()
		return
	}
	none := c.none.Next()
	c.mu.Unlock()
	select {
	case <-none:
	case <-ctx.Done():
	}
}

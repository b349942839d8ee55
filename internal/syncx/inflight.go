package syncx

import (
	"context"
	"sync"
	"sync/atomic"
)

// InFlight waits for operations that have begun, such as the routing of messages, without a lock
// around them. There are two counters. An operation counts in the one that is current when it
// begins, and pass switches to the other one and waits until the first is 0.
type InFlight struct {
	phase  atomic.Uint32
	active [2]atomic.Int64
	empty  chan struct{}
	turn   chan struct{} // one caller of pass at a time
}

func (g *InFlight) Init() {
	g.empty = make(chan struct{}, 1)
	g.turn = make(chan struct{}, 1)
}

func (g *InFlight) Enter() uint32 {
	for {
		p := g.phase.Load()
		g.active[p&1].Add(1)
		if g.phase.Load() == p {
			return p
		}
		g.Leave(p)
	}
}

func (g *InFlight) Leave(p uint32) {
	if g.active[p&1].Add(-1) == 0 {
		Notify(g.empty)
	}
}

// Wait returns when all operations that had entered before have left.
func (g *InFlight) Wait(ctx context.Context) error {
	select {
	case g.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-g.turn }()
	// The last caller may have given up before its counter was 0.
	if err := g.drain(ctx, g.phase.Load()+1); err != nil {
		return err
	}
	return g.drain(ctx, g.phase.Add(1)-1)
}

// drain returns when the counter of a phase that is not current is 0.
func (g *InFlight) drain(ctx context.Context, phase uint32) error {
	for g.active[phase&1].Load() != 0 {
		select {
		case <-g.empty:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// PendingCount counts operations in progress.
type PendingCount struct {
	mu   sync.Mutex
	n    int
	none Broadcast
}

// Add counts an operation that begins.
func (t *PendingCount) Add() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.n++
}

// Done counts an operation that has ended.
func (t *PendingCount) Done() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.n--; t.n == 0 {
		t.none.WakeAll()
	}
}

// Await returns when no operation is in progress, or when ctx ends.
func (t *PendingCount) Await(ctx context.Context) {
	t.mu.Lock()
	if t.n == 0 {
		t.mu.Unlock()
		return
	}
	none := t.none.Next()
	t.mu.Unlock()
	select {
	case <-none:
	case <-ctx.Done():
	}
}

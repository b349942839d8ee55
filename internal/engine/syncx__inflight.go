package engine

import (
	"context"
	"sync"
	"sync/atomic"
)

// inFlight waits for operations that have begun, such as the routing of messages, without a lock
// around them. There are two counters. An operation counts in the one that is current when it
// begins, and pass switches to the other one and waits until the first is 0.
type inFlight struct {
	phase  atomic.Uint32
	active [2]atomic.Int64
	empty  chan struct{}
	turn   chan struct{} // one caller of pass at a time
}

func (g *inFlight) init() {
	g.empty = make(chan struct{}, 1)
	g.turn = make(chan struct{}, 1)
}

func (g *inFlight) enter() uint32 {
	for {
		p := g.phase.Load()
		g.active[p&1].Add(1)
		if g.phase.Load() == p {
			return p
		}
		g.leave(p)
	}
}

func (g *inFlight) leave(p uint32) {
	if g.active[p&1].Add(-1) == 0 {
		notify(g.empty)
	}
}

// wait returns when all operations that had entered before have left.
func (g *inFlight) wait(ctx context.Context) error {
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
func (g *inFlight) drain(ctx context.Context, phase uint32) error {
	for g.active[phase&1].Load() != 0 {
		select {
		case <-g.empty:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// pendingCount counts operations in progress.
type pendingCount struct {
	mu   sync.Mutex
	n    int
	none broadcast
}

// add counts an operation that begins.
func (t *pendingCount) add() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.n++
}

// done counts an operation that has ended.
func (t *pendingCount) done() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.n--; t.n == 0 {
		t.none.wakeAll()
	}
}

// await returns when no operation is in progress, or when ctx ends.
func (t *pendingCount) await(ctx context.Context) {
	t.mu.Lock()
	if t.n == 0 {
		t.mu.Unlock()
		return
	}
	none := t.none.next()
	t.mu.Unlock()
	select {
	case <-none:
	case <-ctx.Done():
	}
}

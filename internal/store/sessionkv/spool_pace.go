package sessionkv

import (
	"context"
	"sync"
	"time"
)

// Each entry that a client takes from its backlog causes writes, which nobody waits for. They would
// collect in memory if clients were faster than the store. So entries are read in rounds, and a
// round starts only when the store has what was written before the last one.

const (
	paceEntries = 4096 // in a round, for all sessions together
	// paceTimeout lets clients go on while the store hangs, with a page each in this time.
	paceTimeout = 2 * time.Second
)

// Pace counts the entries of these rounds. Its zero value is ready, and it may be used
// concurrently.
type Pace struct {
	mu      sync.Mutex
	entries int
	stored  chan struct{} // closed when the earlier writes are over; nil if they are
}

// Add counts entries that were read. If they end a round, it returns a function to call when all
// writes so far are stored or have failed, and otherwise nil.
func (p *Pace) Add(entries int) (stored func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.entries += entries
	if p.entries < paceEntries || p.stored != nil {
		return nil
	}
	p.entries = 0
	p.stored = make(chan struct{})
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		close(p.stored)
		p.stored = nil
	}
}

// Await returns when more entries may be read.
func (p *Pace) Await(ctx context.Context) {
	p.mu.Lock()
	stored, ahead := p.stored, p.entries >= paceEntries
	p.mu.Unlock()
	if stored == nil || !ahead {
		return
	}
	select {
	case <-stored:
	case <-time.After(paceTimeout):
	case <-ctx.Done():
	}
}

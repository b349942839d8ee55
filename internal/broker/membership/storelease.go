package membership

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/clock"
)

// SetStoreLease sets when the lease of the shared store ends for this node; see package lease.
// The zero value ends it now. Before the first call, the node needs no such lease.
func (m *Member) SetStoreLease(end clock.Deadline) {
	before := m.storeLeaseEnd.Swap(&end)
	if before != nil && before.HasPassed() {
		m.Notify()
	}
}

func (m *Member) hasStoreLease() bool {
	end := m.storeLeaseEnd.Load()
	return end == nil || !end.HasPassed()
}

// AwaitStoreLease returns nil as soon as this node has the lease of the shared store.
func (m *Member) AwaitStoreLease(ctx context.Context) error {
	for {
		m.mu.Lock()
		changed := m.changed
		m.mu.Unlock()
		if m.hasStoreLease() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// SetWaitReason records why this node waits for the lease of the shared store, or "".
func (m *Member) SetWaitReason(reason string) { m.waitsBecause.Store(&reason) }

// FirstIndex returns 0, except on a disposable replica, where it grows with each cluster that the
// replica enters. The log indexes of its earlier clusters are smaller, and those from its joining
// on are greater.
func (m *Member) FirstIndex() uint64 { return m.firstIndex.Load() }

// BeginLog records that this node gets a new replicated log, after its state was emptied.
func (m *Member) BeginLog(firstIndex uint64) {
	m.clock.Reset()
	m.firstIndex.Store(firstIndex)
}

package node

import (
	"context"

	"github.com/shoalmq/shoal/internal/engine"
)

// FindSession implements engine.SessionFinder.
func (n *clusterNode) FindSession(ctx context.Context, id string) (*engine.Session, error) {
	return n.currentSession(ctx, id, false)
}

// AwaitFailovers implements engine.SessionFinder. It fails if sessions cannot be read from the
// shared store.
func (n *clusterNode) AwaitFailovers(ctx context.Context) error {
	// The replicated state names the successor before the failover is queued.
	if err := n.failovers.awaitReadableIndex(ctx, n.State().MembershipIndex()); err != nil {
		return err
	}
	if n.failovers.unreadable.Load() != nil {
		return engine.ErrStoreUnavailable
	}
	return nil
}

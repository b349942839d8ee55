package node

import (
	"context"

	"github.com/shoalmq/shoal/internal/broker/engine"
)

// FindSession implements engine.SessionFinder.
func (n *clusterNode) FindSession(ctx context.Context, id string) (*engine.Session, error) {
	return n.currentSession(ctx, id, false)
}

// AwaitFailovers implements engine.SessionFinder. It fails if sessions cannot be read from the
// shared store.
func (n *clusterNode) AwaitFailovers(ctx context.Context, index uint64) error {
	// The replicated state names the successor before the failover is queued.
	index = max(index, n.State().MembershipIndex())
	if err := n.failovers.awaitReadableIndex(ctx, index); err != nil {
		return err
	}
	if n.failovers.unreadable.Load() != nil {
		return engine.ErrStoreUnavailable
	}
	return n.adoptions.await(ctx)
}

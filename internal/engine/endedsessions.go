package engine

import (
	"context"
	"math"
)

// When a session ends, its home deletes it from the shared store. If the store fails at that
// moment, and the home is lost before it works again, the session stays there. It would live again
// after a restart of all nodes. An old backup of the store may have such sessions too. So the
// keeper deletes them whenever a node has come or was lost, and after a loss of data.

// level brings the store up to date, unless it is, and deletes sessions that have ended.
func (k *keeper) level(ctx context.Context) error {
	k.mu.Lock()
	fence, ready := k.fence, k.ready
	k.mu.Unlock()
	if fence == (Fence{}) {
		return nil
	}
	if !ready {
		if err := k.levelAll(ctx); err != nil {
			return err
		}
	}
	return k.deleteEnded(ctx)
}

// deleteEnded deletes the sessions of the store that the replicated state does not have. The Fence
// is smaller than that of every session that begins meanwhile.
func (k *keeper) deleteEnded(ctx context.Context) error {
	store := k.log.store
	return store.Spaces(ctx, sessionPrefix, func(space string) error {
		epoch, ended := k.n.state.EndedBy(space[len(sessionPrefix):])
		if !ended {
			return nil
		}
		_, err := store.CommitFenced(ctx, []Op{{Space: space}},
			map[string]Fence{space: {Epoch: epoch, Step: math.MaxUint64}})
		return err
	})
}

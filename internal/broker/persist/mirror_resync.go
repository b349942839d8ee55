package persist

import (
	"bytes"
	"context"
	"fmt"
	"math"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// When a session ends, its owner deletes it from the shared store. If the store fails just then,
// and the owner fails before it works again, the session stays there. It would live again after a
// restart of all nodes. An old backup of the store may have such sessions too. So the mirror writer
// deletes them whenever a node has joined or failed, and after a loss of data.

// resync brings the store up to date, unless it is, and deletes sessions that have ended.
func (w *Mirror) resync(ctx context.Context) error {
	w.mu.Lock()
	fence, ready := w.fence, w.ready
	w.mu.Unlock()
	if fence == (kv.Fence{}) {
		return nil
	}
	if !ready {
		if err := w.resyncAll(ctx); err != nil {
			return err
		}
	}
	return w.deleteEnded(ctx)
}

// deleteEnded deletes the sessions of the store that the replicated state does not have. The Fence
// is smaller than that of every session that starts meanwhile.
func (w *Mirror) deleteEnded(ctx context.Context) error {
	return w.shared.Store().Spaces(ctx, kv.SessionPrefix, func(space string) error {
		epoch, ended := w.member.State().EndedBy(space[len(kv.SessionPrefix):])
		if !ended {
			return nil
		}
		_, err := w.shared.Commit(ctx, []kv.Op{{Space: space}},
			map[string]kv.Fence{space: {Epoch: epoch, Step: math.MaxUint64}})
		return err
	})
}

// raiseFences keeps writers with a smaller Fence from changing what belongs to no session.
func (w *Mirror) raiseFences(ctx context.Context, fence kv.Fence) (stale []string, err error) {
	fences := make(map[string]kv.Fence)
	for _, space := range spaces {
		fences[space] = fence
	}
	ctx, cancel := context.WithTimeout(ctx, kv.FailureTimeout)
	defer cancel()
	return w.shared.Commit(ctx, nil, fences)
}

// ExcludeEarlierClusters is called before a new cluster reads the store. Otherwise the mirror
// writer of an earlier one could still confirm changes that the new one never learns of.
func (w *Mirror) ExcludeEarlierClusters(ctx context.Context) error {
	_, err := w.raiseFences(ctx, kv.Fence{Epoch: fsm.FirstEpochOf(w.member.Generation())})
	return err
}

// resyncAll writes everything that belongs to no session to the store, where it differs.
func (w *Mirror) resyncAll(ctx context.Context) error {
	w.mu.Lock()
	fence, missed := w.fence, w.missed
	w.mu.Unlock()
	stale, err := w.raiseFences(ctx, fence)
	if err != nil {
		return err
	}
	if len(stale) > 0 {
		// This node has not yet learned that there is a new mirror writer.
		return fmt.Errorf("%w any more", errNotWriter)
	}
	retained := func(key string) []byte {
		m, ok := w.retained.Get(key)
		if !ok || m.Expired(w.now()) {
			return nil
		}
		return record.AppendMessage(record.NewFor(m), m)
	}
	if err := w.resyncSpace(ctx, kv.SpaceRetained, fence, w.topics(), retained); err != nil {
		return err
	}
	err = w.resyncSpace(ctx, kv.SpaceClientWills, fence, w.member.State().ClientsWithWills(),
		w.Wills)
	if err != nil {
		return err
	}
	if err := w.resyncSpace(ctx, kv.SpaceDeliveryLocks, fence, w.lockedKeys(),
		w.DeliveryLock); err != nil {
		return err
	}
	var keys []string
	for _, ban := range w.bans.Snapshot() {
		keys = append(keys, string(ban.Op(false).Key))
	}
	if err := w.resyncSpace(ctx, kv.SpaceBans, fence, keys, w.bans.Stored); err != nil {
		return err
	}
	keys = nil
	for _, r := range w.tables.All() {
		keys = append(keys, r.Key())
	}
	if err := w.resyncSpace(ctx, kv.SpaceTables, fence, keys, w.tables.Stored); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.missed != missed {
		return errWriterBehind
	}
	w.ready = w.ready || w.fence == fence
	return nil
}

// topics returns the topics of all retained messages.
func (w *Mirror) topics() (names []string) {
	for _, m := range w.retained.All {
		names = append(names, m.TopicName)
	}
	return names
}

// resyncSpace brings a Space up to date. now returns the present value for a key, or nil; keys are
// all present keys. Changes that happen meanwhile are written as usual.
func (w *Mirror) resyncSpace(ctx context.Context, space string, fence kv.Fence, keys []string,
	now func(key string) []byte,
) error {
	resyncKey := func(key string, present []byte) {
		w.shared.Lane(space).Throttle(ctx)
		w.mu.Lock()
		defer w.mu.Unlock()
		if want := now(key); w.fence == fence && !bytes.Equal(want, present) {
			w.write([]kv.Op{{Space: space, Key: []byte(key), Value: want}})
		}
	}
	seen := make(map[string]struct{})
	err := w.shared.Store().Scan(ctx, space, nil, func(key, value []byte) error {
		seen[string(key)] = struct{}{}
		resyncKey(string(key), value)
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range keys {
		if _, was := seen[key]; !was {
			resyncKey(key, nil)
		}
	}
	return nil
}

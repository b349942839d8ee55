package mirror

import (
	"bytes"
	"context"
	"fmt"
	"math"

	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/record"
)

// When a session ends, its home deletes it from the shared store. If the store fails at that
// moment, and the home is lost before it works again, the session stays there. It would live again
// after a restart of all nodes. An old backup of the store may have such sessions too. So the
// keeper deletes them whenever a node has come or was lost, and after a loss of data.

// resync brings the store up to date, unless it is, and deletes sessions that have ended.
func (k *Writer) resync(ctx context.Context) error {
	k.mu.Lock()
	fence, ready := k.fence, k.ready
	k.mu.Unlock()
	if fence == (kv.Fence{}) {
		return nil
	}
	if !ready {
		if err := k.resyncAll(ctx); err != nil {
			return err
		}
	}
	return k.deleteEnded(ctx)
}

// deleteEnded deletes the sessions of the store that the replicated state does not have. The Fence
// is smaller than that of every session that begins meanwhile.
func (k *Writer) deleteEnded(ctx context.Context) error {
	store := k.log.Store()
	return store.Spaces(ctx, kv.SessionPrefix, func(space string) error {
		epoch, ended := k.n.State().EndedBy(space[len(kv.SessionPrefix):])
		if !ended {
			return nil
		}
		_, err := store.CommitFenced(ctx, []kv.Op{{Space: space}},
			map[string]kv.Fence{space: {Epoch: epoch, Step: math.MaxUint64}})
		return err
	})
}

// resyncAll writes the retained messages, wills, awards and bans that differ to the store.
func (k *Writer) resyncAll(ctx context.Context) error {
	k.mu.Lock()
	fence, missed := k.fence, k.missed
	k.mu.Unlock()
	first, cancel := context.WithTimeout(ctx, kv.FailureTimeout)
	stale, err := k.log.Store().CommitFenced(first, nil, map[string]kv.Fence{
		kv.SpaceRetained:      fence,
		kv.SpaceBans:          fence,
		kv.SpaceClientWills:   fence,
		kv.SpaceDeliveryLocks: fence,
	})
	cancel()
	if err != nil {
		return err
	}
	if len(stale) > 0 {
		// this node has not yet learned that there is a new keeper
		return fmt.Errorf("%w any more", errNotWriter)
	}
	retained := func(key string) []byte {
		m, ok := k.retained.Get(key)
		if !ok || m.Expired(k.now()) {
			return nil
		}
		return record.AppendMessage(record.New(), m)
	}
	if err := k.resyncSpace(ctx, kv.SpaceRetained, fence, k.topics(), retained); err != nil {
		return err
	}
	err = k.resyncSpace(ctx, kv.SpaceClientWills, fence, k.n.State().ClientsWithWills(), k.Wills)
	if err != nil {
		return err
	}
	if err := k.resyncSpace(ctx, kv.SpaceDeliveryLocks, fence, k.lockedKeys(), k.DeliveryLock); err != nil {
		return err
	}
	var keys []string
	for _, ban := range k.bans.Snapshot() {
		keys = append(keys, string(ban.Op(false).Key))
	}
	if err := k.resyncSpace(ctx, kv.SpaceBans, fence, keys, k.bans.Stored); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.missed != missed {
		return errWriterBehind
	}
	k.ready = k.ready || k.fence == fence
	return nil
}

// topics returns the topics of all retained messages.
func (k *Writer) topics() (names []string) {
	for _, m := range k.retained.All {
		names = append(names, m.TopicName)
	}
	return names
}

// resyncSpace brings a Space up to date. now returns the present value for a key, or nil; keys are
// all present keys. Changes that happen meanwhile are written as usual.
func (k *Writer) resyncSpace(ctx context.Context, space string, fence kv.Fence, keys []string,
	now func(key string) []byte,
) error {
	level := func(key string, there []byte) {
		k.log.Throttle(ctx)
		k.mu.Lock()
		defer k.mu.Unlock()
		if want := now(key); k.fence == fence && !bytes.Equal(want, there) {
			k.write([]kv.Op{{Space: space, Key: []byte(key), Value: want}})
		}
	}
	seen := make(map[string]struct{})
	err := k.log.Store().Scan(ctx, space, nil, func(key, value []byte) error {
		seen[string(key)] = struct{}{}
		level(string(key), value)
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range keys {
		if _, was := seen[key]; !was {
			level(key, nil)
		}
	}
	return nil
}

package node

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/shoalmq/shoal/internal/migrate"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// adoptSessions makes the sessions that a single broker has left in a store those of a new cluster.
// The records differ in the place of the one with the expiry and the creator, and in the form of
// shared bodies. After a crash, the next call goes on.
func adoptSessions(ctx context.Context, store kv.Storage, isPaged bool) error {
	var metas []kv.Op
	err := store.Scan(ctx, kv.SpaceSessions, nil, func(id, value []byte) error {
		metas = append(metas, sessionkv.SharedMetaOpOf(string(id), value))
		return nil
	})
	if err != nil || len(metas) == 0 {
		return err
	}
	if err := migrate.Broadcasts(ctx, store); err != nil {
		return err
	}
	body, err := firstKey(ctx, store, kv.SpaceBodies, nil)
	if err != nil {
		return err
	}
	convertBodies := func(space string) error {
		if body == nil {
			return nil
		}
		return sessionkv.ShareInStore(ctx, store, isPaged, space)
	}
	for some := range slices.Chunk(metas, restoredAtOnce) {
		var adopted, deleted []kv.Op
		for _, meta := range some {
			// Subscriptions and entries follow the key of meta. If there are none, or meta exists,
			// an earlier cluster has used the store since the single broker.
			key, err := firstKey(ctx, store, meta.Space, meta.Key)
			if err != nil {
				return err
			}
			if key != nil && !bytes.Equal(key, meta.Key) {
				if err := convertBodies(meta.Space); err != nil {
					return err
				}
				adopted = append(adopted, meta)
			}
			id := meta.Space[len(kv.SessionPrefix):]
			deleted = append(deleted, kv.Op{Space: kv.SpaceSessions, Key: []byte(id)})
		}
		// A commit is not atomic on several shards, so the old records go only after the new ones.
		for _, ops := range [][]kv.Op{adopted, deleted} {
			if err := store.Commit(ctx, ops); err != nil {
				return err
			}
		}
	}
	return store.Commit(ctx, []kv.Op{{Space: kv.SpaceBodies}})
}

var errFoundKey = errors.New("a key was found")

// firstKey returns the first key of a Space that is not less than from, or nil.
func firstKey(ctx context.Context, store kv.Storage, space string, from []byte,
) (first []byte, err error) {
	err = store.Scan(ctx, space, from, func(key, _ []byte) error {
		first = bytes.Clone(key)
		return errFoundKey
	})
	if errors.Is(err, errFoundKey) {
		return first, nil
	}
	return nil, err
}

package persist

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv"
)

// lossyStore is a shared Storage that can lose its data just before it writes.
type lossyStore struct {
	emptyStore
	entries map[string][]byte
	loses   bool
}

func (s *lossyStore) CommitFenced(_ context.Context, ops []kv.Op,
	_ map[string]kv.Fence,
) ([]string, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	if s.loses {
		clear(s.entries)
	}
	for _, op := range ops {
		s.entries[string(op.Key)] = op.Value
	}
	return nil, nil
}

func (s *lossyStore) Scan(_ context.Context, _ string, _ []byte,
	fn func(key, value []byte) error,
) error {
	for key, value := range s.entries {
		if err := fn([]byte(key), value); err != nil {
			return err
		}
	}
	return nil
}

// A node notices that the store has lost its data, even if that happens after the node has looked
// for its last canary and before it writes the next one.
func TestLossJustBeforeACanaryIsNoticed(t *testing.T) {
	store := &lossyStore{entries: make(map[string][]byte)}
	w := newTestWriter(t, store, 0)
	canary := &Canary{writer: w, rewriteSessions: noSessions, space: canarySpace("x", 0), run: 1}
	canary.check()
	canary.check()
	w.ready = true
	store.loses = true
	canary.check()
	store.loses = false
	canary.check()
	require.False(t, w.ready, "the node does not write its data again")
	w.ready = true
	canary.check()
	require.True(t, w.ready, "it writes its data once")
}

// The store loses its data twice: the second time after the nodes have started to write it again,
// and before it has their next canaries.
func TestLossWhileDataIsWrittenAgainIsNoticed(t *testing.T) {
	store := &lossyStore{entries: make(map[string][]byte)}
	w := newTestWriter(t, store, 0)
	canary := &Canary{writer: w, rewriteSessions: noSessions, space: canarySpace("x", 0), run: 1}
	canary.check()
	w.ready = true
	clear(store.entries)
	store.unavailable.Store(true)
	canary.check()
	w.ready = true // the journal has written everything
	clear(store.entries)
	store.unavailable.Store(false)
	canary.check()
	require.False(t, w.ready, "the node does not write its data again")
}

func noSessions(context.Context, string) (int, error) { return 0, nil }

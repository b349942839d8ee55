package migrate

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// mapStore is a kv.Storage whose next Commit can fail.
type mapStore struct {
	kv.Storage
	spaces  map[string]map[string][]byte
	failure error
}

func (s *mapStore) Commit(_ context.Context, ops []kv.Op) error {
	if err := s.failure; err != nil {
		s.failure = nil
		return err
	}
	for _, op := range ops {
		if s.spaces[op.Space] == nil {
			s.spaces[op.Space] = make(map[string][]byte)
		}
		s.spaces[op.Space][string(op.Key)] = op.Value
		if op.Value == nil {
			delete(s.spaces[op.Space], string(op.Key))
		}
	}
	return nil
}

func (s *mapStore) Scan(_ context.Context, space string, from []byte, fn func(key, value []byte) error) error {
	for _, key := range slices.Sorted(maps.Keys(s.spaces[space])) {
		if key < string(from) {
			continue
		}
		if err := fn([]byte(key), s.spaces[space][key]); err != nil {
			return err
		}
	}
	return nil
}

func bodyKey(id session.ID) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id.Origin), id.Number)
}

// level8Store has a session with the "list of references" of spool's level-8.txt. Its
// broadcast 3 is missing.
func level8Store(t *testing.T, list string) *mapStore {
	t.Helper()
	value, err := hex.DecodeString(list)
	require.NoError(t, err)
	ops := []kv.Op{
		{Space: kv.SpaceSessions, Key: []byte("c"), Value: []byte{1}},
		{Space: kv.SessionPrefix + "c", Key: binary.BigEndian.AppendUint64([]byte{listKind}, 3), Value: value},
		{Space: kv.SpaceBodies, Key: bodyKey(session.ID{Origin: 1}), Value: []byte("a body")},
	}
	for _, number := range []uint64{1, 2, 4, 700} {
		e := session.Entry{Msg: &session.Message{ID: session.ID{Origin: 9, Number: number}}, QoS: 1}
		ops = append(ops, kv.Op{
			Space: kv.SpaceBodies, Key: bodyKey(session.ID{Number: number}), Value: sessionkv.SpoolEntryOp("", &e).Value,
		})
	}
	store := &mapStore{spaces: make(map[string]map[string][]byte)}
	require.NoError(t, store.Commit(t.Context(), ops))
	return store
}

func TestListsOfLevel8BecomeEntries(t *testing.T) {
	store := level8Store(t, "050a03cc2b04ac02bf2b")
	store.failure = errors.New("the disk is full")
	require.ErrorContains(t, Broadcasts(t.Context(), store), "needs space")
	for range 2 {
		require.NoError(t, Broadcasts(t.Context(), store))
		entries, _, err := sessionkv.ReadPage(t.Context(), store, sessionkv.Page{Space: kv.SessionPrefix + "c", From: 1, Through: 99})
		require.NoError(t, err)
		var found [][]any
		for _, e := range entries {
			found = append(found, []any{int(e.Seq), int(e.Msg.ID.Number), e.SubIDs})
		}
		var none []uint32
		require.Equal(t, [][]any{{3, 1, none}, {4, 2, none}, {9, 700, []uint32{300}}, {10, 4, []uint32{300}}}, found)
		require.Len(t, store.spaces[kv.SessionPrefix+"c"], len(entries))
		require.Len(t, store.spaces[kv.SpaceBodies], 1)
	}
}

func TestDamagedListOfLevel8ChangesNothing(t *testing.T) {
	for _, list := range []string{"", "06", "050a", "050a00", "050aff7f"} {
		store := level8Store(t, list)
		require.ErrorContains(t, Broadcasts(t.Context(), store), `"session/c"`, list)
		require.Len(t, store.spaces[kv.SpaceBodies], 5)
	}
}

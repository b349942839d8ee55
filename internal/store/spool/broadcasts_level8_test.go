package spool

import (
	"encoding/hex"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// level8Store has a session with the "list of references" of testdata/format/level-8.txt. Its
// broadcast 3 is missing.
func level8Store(t *testing.T, list string) *mapStore {
	t.Helper()
	value, err := hex.DecodeString(list)
	require.NoError(t, err)
	ops := []kv.Op{
		{Space: kv.SpaceSessions, Key: []byte("c"), Value: []byte{1}},
		{Space: kv.SessionPrefix + "c", Key: numberKey(listKind, 3), Value: value},
		{Space: kv.SpaceBodies, Key: bodyKey(session.ID{Origin: 1}), Value: []byte("a body")},
	}
	for _, number := range []uint64{1, 2, 4, 700} {
		e := session.Entry{Msg: &session.Message{ID: session.ID{Origin: 9, Number: number}}, QoS: 1}
		ops = append(ops, kv.Op{
			Space: kv.SpaceBodies, Key: bodyKey(session.ID{Number: number}), Value: appendEntry(nil, &e),
		})
	}
	store := &mapStore{spaces: make(map[string]map[string][]byte)}
	require.NoError(t, store.Commit(t.Context(), ops))
	return store
}

func TestListsOfLevel8BecomeEntries(t *testing.T) {
	store := level8Store(t, "050a03cc2b04ac02bf2b")
	store.during = func() error { return errors.New("the disk is full") }
	require.ErrorContains(t, ConvertLevel8(t.Context(), store), "needs room")
	for range 2 {
		require.NoError(t, ConvertLevel8(t.Context(), store))
		entries, _, err := Read(t.Context(), store, Page{Space: kv.SessionPrefix + "c", From: 1, Through: 99})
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
		require.ErrorContains(t, ConvertLevel8(t.Context(), store), `"session/c"`, list)
		require.Len(t, store.spaces[kv.SpaceBodies], 5)
	}
}

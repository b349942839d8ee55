package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A node becomes the Keeper in place of the present one, but not if another node has done so
// before.
func TestOneNodeReplacesTheKeeper(t *testing.T) {
	s := newScenario().state
	for i, node := range []string{"a", "b", "c"} {
		s.Enter(node, Member{Since: uint64(i + 1)})
	}
	require.Equal(t, "a", s.Store().MirrorWriter)
	since := s.Store().Since
	for i, node := range []string{"gone", "c", "b"} {
		s.Apply(uint64(i+10), node, StoreCommand(StoreTakeMirror, since))
	}
	require.Equal(t, "c", s.Store().MirrorWriter)
	require.Equal(t, uint64(11), s.Store().Since)
}

// While one node copies the store to the new cluster, no other node begins to do so.
func TestOneNodeRestoresTheStore(t *testing.T) {
	s := newScenario().state
	s.Apply(1, "a", StoreCommand(StoreBegin, 1))
	s.Apply(2, "b", StoreCommand(StoreBegin, 1))
	require.Equal(t, "a", s.Store().Restorer)
}

// What a node sent before the cluster gave it up is void after its return.
func TestWhatWasSentBeforeALossIsVoid(t *testing.T) {
	s := newScenario().state
	s.Enter("a", Member{Since: 5})
	require.False(t, s.IsCurrent("a", 4))
	require.True(t, s.IsCurrent("a", 5))
	require.False(t, s.IsCurrent("b", 5))
}

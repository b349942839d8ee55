package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// A node becomes the mirror writer in place of the present one, but not if another node has done so
// before.
func TestOneNodeReplacesTheMirrorWriter(t *testing.T) {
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

// While one node copies the store to the new cluster, no other node starts to do so.
func TestOneNodeRestoresTheStore(t *testing.T) {
	s := newScenario().state
	s.Apply(1, "a", StoreCommand(StoreBegin, 1))
	s.Apply(2, "b", StoreCommand(StoreBegin, 1))
	require.Equal(t, "a", s.Store().Restorer)
}

// What a node sent before the cluster evicted it has no effect after its return.
func TestWhatWasSentBeforeAnEvictionHasNoEffect(t *testing.T) {
	s := newScenario().state
	s.Enter("a", Member{Since: 5})
	require.False(t, s.IsCurrent("a", 4))
	require.True(t, s.IsCurrent("a", 5))
	require.False(t, s.IsCurrent("b", 5))
}

// TestWillsInStore restores the wills of a cluster in a new one. WillsChanged tells each change.
func TestWillsInStore(t *testing.T) {
	old := newScenario()
	old.state.AgreeOnSessions(SharedStore)
	stored := make(map[string][]byte)
	told := func(line string) bool {
		id := strings.Fields(line)[2]
		if line[:4] == "publ" {
			id = strings.Fields(line)[1]
		}
		if slices.Contains(old.do(strings.Fields(line)), "the wills of "+id+" have changed") {
			stored[id] = old.state.Wills(id)
			if stored[id] == nil {
				delete(stored, id)
			}
			return true
		}
		return false
	}
	old.do(strings.Fields("up a"))
	require.False(t, told("claim a none"))
	require.True(t, told("claim a patient will=30"))
	require.False(t, told("move a patient 2 - none"))
	require.True(t, told("claim a guest will=0"))
	require.True(t, told("claim a over will=0"))
	require.True(t, told("published over 4"))
	require.NotContains(t, stored, "over")
	require.True(t, told("claim a hasty will=0"))
	require.True(t, told("claim a hasty will=30"), "the first will is due, and there is another one")
	require.ElementsMatch(t, []string{"patient", "guest", "hasty"}, old.state.ClientsWithWills())

	s := newScenario()
	s.state.AgreeOnSessions(SharedStore)
	s.do(strings.Fields("up b"))
	s.state.Apply(1, "b", StoreCommand(StoreBegin, 1))
	s.state.Apply(1, "b", codec.AppendString(codec.AppendString(SessionsCommand(), "patient"),
		"hasty"))
	for range 2 { // a second node may repeat what the first has done
		for _, wills := range stored {
			require.Nil(t, s.state.Apply(1, "b", WillsCommand(wills)))
		}
	}
	due := make(map[string][]bool)
	for id := range s.state.ClientsWithPendingWills("b") {
		for _, w := range s.state.PendingWills("b", id) {
			require.True(t, s.state.PublishesWill("b", id, w.Epoch))
			due[id] = append(due[id], w.Due)
		}
	}
	require.Equal(t, map[string][]bool{
		"patient": {false}, "guest": {true}, "hasty": {true, false},
	}, due)
	s.do(strings.Fields("claim b patient"))
	require.Contains(t, s.state.ClientsWithWills(), "patient")
	s.do([]string{"accept", "b", "patient", fmt.Sprint(s.state.Epoch())})
	require.NotContains(t, s.state.ClientsWithWills(), "patient", "it has returned in time")
}

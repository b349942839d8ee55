package fsm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// EndedBy never returns an epoch with which somebody could delete a session that exists or begins
// later, not even while the state is being restored.
func TestEndedBy(t *testing.T) {
	c := newScenario()
	s := c.state
	do := func(line string) { c.do(strings.Fields(line)) }
	do("up a")
	epoch, ended := s.EndedBy("x")
	require.True(t, ended)
	require.Equal(t, s.Epoch(), epoch)
	do("claim a x")
	claimed := s.Epoch()
	_, ended = s.EndedBy("x")
	require.False(t, ended, "its session may still begin")
	s.Apply(1, "a", (&Move{ClientID: "x", Claimed: Claimed{Epoch: claimed}, What: None}).Command())
	require.True(t, s.IsOwner("a", "x"))
	_, ended = s.EndedBy("x")
	require.False(t, ended, "its home may not have written it yet")
	s.StoreForTest("x")
	_, ended = s.EndedBy("x")
	require.False(t, ended)

	require.Error(t, s.Restore(strings.NewReader(""), nil), "the snapshot has not arrived")
	epoch, _ = s.EndedBy("x")
	require.Less(t, epoch, claimed)
}

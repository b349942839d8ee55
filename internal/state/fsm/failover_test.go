package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

// A message does not reach a run of a node that has ended, and reaches the next one, whether the
// other nodes noticed the failure before the node was back or not.
func TestMessagesReachOnlyTheNextRunOfAFailedNode(t *testing.T) {
	for name, steps := range map[string][][]string{
		"noticed":       {{"up", "a"}, {"up", "b"}, {"down", "a", "b"}, {"up", "a"}},
		"back at once":  {{"up", "b"}, {"up", "c"}, {"up", "a"}, {"up", "a"}},
		"back and gone": {{"up", "b"}, {"up", "a"}, {"down", "a", "b"}, {"up", "a"}, {"down", "a", "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScenario()
			for _, step := range steps {
				s.do(step)
			}
			require.True(t, s.state.HasFailedSince("a", 3))
			require.Equal(t, name == "back and gone", s.state.HasFailedSince("a", 4))
			require.False(t, s.state.HasFailedSince("b", 0))
		})
	}
}

// A session belongs to its owner, and after the failure of that node to the successor.
func TestOwnerOfASession(t *testing.T) {
	s := newScenario()
	for _, step := range [][]string{
		{"up", "a"}, {"up", "b"}, {"claim", "a", "client"}, {"move", "a", "client", "1", "-", "none"},
	} {
		s.do(step)
	}
	require.True(t, s.state.IsOwner("a", "client"))
	require.False(t, s.state.IsOwner("b", "client"))
	require.False(t, s.state.WasFailedOver("client"))
	s.do([]string{"down", "a", "b"})
	require.False(t, s.state.IsOwner("a", "client"))
	require.True(t, s.state.IsOwner("b", "client"))
	require.True(t, s.state.WasFailedOver("client"))
}

// An entry that is sent out of order counts as sent, and one that is queued again does not.
func TestEntryIsSentOutOfOrder(t *testing.T) {
	k := &Session{Entries: []session.Entry{{Seq: 1, QoS: 1, Msg: new(session.Message)}}}
	for _, packetID := range []uint16{9, 0} {
		k.progress(&Changes{Odd: []Odd{{Seq: 1, PacketID: packetID}}})
		require.Equal(t, packetID, k.Entries[0].PacketID)
		require.Equal(t, packetID != 0, k.Entries[0].State == session.Sent)
	}
}

// A node starts to publish one of the wills of a client. The others have not started.
func TestEachWillBeginsForItself(t *testing.T) {
	s := newScenario()
	s.do([]string{"up", "a"})
	for range 3 {
		s.do([]string{"claim", "a", "client", "will=0"})
	}
	require.Len(t, s.state.Placement("client").Due, 2)
	for _, start := range []WillStart{WillFirst, WillRepeated} {
		for epoch := uint64(1); epoch <= 3; epoch++ {
			require.Equal(t, start, s.state.Apply(9, "a", BeginWillCommand("client", epoch)))
		}
	}
}

// Only the owner of a session ends it, even while its client is disconnected.
func TestOnlyTheOwnerEndsASession(t *testing.T) {
	s := newScenario()
	for _, step := range [][]string{
		{"up", "a"},
		{"up", "b"},
		{"up", "c"},
		{"claim", "a", "client"},
		{"move", "a", "client", "1", "-", "none"},
		{"down", "a", "b"},
	} {
		s.do(step)
	}
	require.Empty(t, s.state.Placement("client").Node)
	s.state.Apply(9, "c", ReleaseCommand("client", 1))
	require.True(t, s.state.IsOwner("b", "client"))
	s.state.Apply(9, "b", ReleaseCommand("client", 1))
	require.False(t, s.state.HasSession("client"))
}

// A CONNECT is not accepted if the client has connected again since.
func TestOvertakenConnectIsNotAccepted(t *testing.T) {
	s := newScenario()
	for _, step := range [][]string{{"up", "a"}, {"claim", "a", "client"}, {"claim", "a", "client"}} {
		s.do(step)
	}
	require.Equal(t, false, s.state.Apply(9, "a", AcceptCommand("client", 1)))
	require.Equal(t, true, s.state.Apply(9, "a", AcceptCommand("client", 2)))
}

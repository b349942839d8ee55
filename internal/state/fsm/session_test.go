package fsm

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// A successor or a snapshot that has got a session from the State keeps it unchanged while further
// commands are applied.
func TestSessionsThatWereHandedOutDoNotChange(t *testing.T) {
	s := newScenario()
	do := func(lines ...string) {
		for _, line := range lines {
			s.do(strings.Fields(line))
		}
	}
	do("up a", "claim a client", "move a client 1 - none", "change a client 1 1:one filter=f")
	write := s.state.Snapshot(nil)
	in := s.state.Stored("a", "client")
	do("change a client 1 2:two ended=1 filter=g")
	require.Len(t, in.Stored.Entries, 1)
	require.Equal(t, session.Queued, in.Stored.Entries[0].State)
	require.Equal(t, 1, in.Stored.Subscriptions.Len())
	require.Nil(t, s.state.Stored("b", "client"), "b is not its owner")

	var b bytes.Buffer
	require.NoError(t, write(&b))
	restored := newScenario().state
	require.NoError(t, restored.Restore(&b, func(*codec.Reader) error { return nil }))
	require.Len(t, restored.session("client").Entries, 1)
	require.Equal(t, "one", string(restored.session("client").Entries[0].Msg.Payload))
	require.Len(t, s.state.session("client").Entries, 1)
	require.Equal(t, "two", string(s.state.session("client").Entries[0].Msg.Payload))
}

// If a client was connected when its node failed, any queued message may have been sent to it. The
// entries are marked accordingly.
func TestMessagesOfAFailedNodeArePossiblyDelivered(t *testing.T) {
	for change, doubt := range map[string]uint64{"1:one": 2, "offline": 0} {
		s := newScenario()
		s.do([]string{"up", "a"})
		s.do([]string{"claim", "a", "client"})
		s.do([]string{"move", "a", "client", "1", "-", "none"})
		s.do([]string{"change", "a", "client", "1", "2:two", change})
		s.down("a", "self")
		require.Equal(t, doubt, s.state.session("client").MaybeSentUpTo, change)
	}
}

// A client connects to a node while its session is still with a lost one, and that node becomes the
// successor. It then serves the client without another claim. If it fails before it can tell the
// others, it may have sent everything to the client.
func TestMessagesOfASuccessorThatTheClientHadChosenArePossiblyDelivered(t *testing.T) {
	s := newScenario()
	for _, line := range []string{
		"up a", "up b", "claim a client", "move a client 1 - none", "change a client 1 2:two offline",
		"claim b client",
	} {
		s.do(strings.Fields(line))
	}
	s.down("a", "b")
	s.do(strings.Fields("change b client 1 offline"))
	s.down("b", "self")
	require.Equal(t, uint64(2), s.state.session("client").MaybeSentUpTo)
	require.Zero(t, s.state.session("client").DisconnectedAt, "the delay of its will would count from then")
}

// Guarantee 3: two nodes claim a session one after another. The first one can no longer move it.
func TestClaimThatWasOvertakenMovesNothing(t *testing.T) {
	s := newScenario()
	for _, line := range [][]string{
		{"up", "a"},
		{"claim", "a", "client"},
		{"move", "a", "client", "1", "-", "none"},
		{"claim", "b", "client"},
		{"claim", "b", "client"},
	} {
		s.do(line)
	}
	require.Equal(t, "false", s.do([]string{"move", "b", "client", "2", "a", "whole"})[0])
	require.True(t, s.state.Holds("b", "client", 3))
	require.False(t, s.state.Holds("b", "client", 2))
	require.Equal(t, "true", s.do([]string{"move", "b", "client", "3", "a", "whole"})[0])
}

// A Placement remembers only the latest failures of the session's nodes. An existing Placement is
// not changed, but replaced.
func TestLossesThatASessionHasBeenThroughAreBounded(t *testing.T) {
	var o Placement
	for step := range uint64(2*MaxFailures + 1) {
		before := o
		earlier := slices.Clone(o.EarlierFailovers)
		o.recordFailover(step+1, nil)
		require.Equal(t, earlier, before.EarlierFailovers)
	}
	require.Equal(t, uint64(2*MaxFailures+1), o.FailoverIndex)
	require.Len(t, o.EarlierFailovers, MaxFailures)
	require.Equal(t, uint64(2*MaxFailures), o.EarlierFailovers[MaxFailures-1])
}

// Guarantee 8: when the State says that a node is no longer a member, its membership index is
// already that of the failure. The old owner of a session relies on this: it transfers the session
// with an index that is not older than the failures it has seen.
func TestWhoeverSeesAFailureSeesItsIndex(t *testing.T) {
	s := newScenario().state
	s.Enter("a", Member{Since: 7})
	require.Equal(t, uint64(7), s.MembershipIndex())
	s.Leave(9, "a")
	require.False(t, s.IsMember("a"))
	require.Equal(t, uint64(9), s.MembershipIndex())
}

// [MQTT-3.1.3-9]: the end of a connection is applied after the client has claimed its session
// again, and the owner fails before it can say that the client is connected. The delay of the new
// will does not count from that end, and the owner may have sent the queued messages.
func TestEndOfAnEarlierConnectionDoesNotCount(t *testing.T) {
	for _, end := range []string{"offline", "offline forget 2:two"} {
		s := newScenario()
		for _, line := range []string{
			"up a", "claim a client", "move a client 1 - none", "change a client 1 2:two",
			"claim a client", "change a client 1 " + end,
		} {
			s.do(strings.Fields(line))
		}
		s.down("a", "self")
		assert.Zero(t, s.state.session("client").DisconnectedAt, end)
		assert.Equal(t, uint64(2), s.state.session("client").MaybeSentUpTo, end)
	}
}

// EndedBy never returns an epoch with which somebody could delete a session that exists or starts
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
	require.False(t, ended, "its owner may not have written it yet")
	s.StoreForTest("x")
	_, ended = s.EndedBy("x")
	require.False(t, ended)

	require.Error(t, s.Restore(strings.NewReader(""), nil), "the snapshot has not arrived")
	epoch, _ = s.EndedBy("x")
	require.Less(t, epoch, claimed)
}

// An entry that has ended has no message. If a late change revived it, the next snapshot would
// panic.
func TestEndedEntryStaysEnded(t *testing.T) {
	var k Session
	for seq := range uint64(3) {
		k.Add(session.Entry{Seq: seq + 1, QoS: 2, Msg: new(session.Message)})
	}
	k.progress(&Changes{Ended: []uint64{2}})
	k.progress(&Changes{Released: []uint64{2}})
	require.Equal(t, session.Done, k.Entries[1].State)
}

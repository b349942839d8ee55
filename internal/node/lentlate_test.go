package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/outbox"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: a node is lost while it hands on a message of a member that has got later ones. The
// heir sends the message to the member, together with a new one. The other nodes must know its
// packet identifier. Otherwise the next heir would send a PUBREL with the identifier 0, and the
// client would close each connection.
func TestNextHeirKnowsWhatTheFirstHeirSentLate(t *testing.T) {
	a := newAgreed(t)
	a.Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
	k := a.StoreForTest("m")
	k.Expiry = 60
	entry := func(seq uint64) core.Entry {
		m := &core.Message{ID: core.ID{Number: seq}, TopicName: "t", QoS: 2}
		return core.Entry{Msg: m, Seq: seq, QoS: 2}
	}
	lent, later := entry(1), entry(2)
	lent.Share = "$share/g/t"
	later.State, later.PacketID = core.Sent, 2
	k.Add(lent)
	k.Add(later)

	s := a.n.RestoreSession(a.Stored("self", "m"))
	s.FinishRestore()
	defer s.Internals().StopExpiry()
	s.Queue().Push(entry(3))
	s.Queue().Stored(3)
	out := outbox.Buffer{Pool: &*a.n.b.Internals().Pool}
	s.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 10})
	s.Queue().Pump(&out, 0)
	(*stateMachine)(a.n).Apply(1, "self", changesNow(s))
	for i, e := range a.Facts().Sessions["m"].Entries {
		require.Equal(t, core.Sent, e.State, i)
		require.Equal(t, uint16(i+1), e.PacketID)
	}
	s.Queue().PubRec(&out, 1, packets.Success)
	(*stateMachine)(a.n).Apply(2, "self", changesNow(s))
	heir := a.n.RestoreSession(a.Stored("self", "m"))
	require.Equal(t, []uint16{1}, heir.Queue().Released())
}

package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/outbox"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

const awardGroup = "$share/g/t"

// contested returns the entry seq with a copy of the message number.
func contested(seq, number uint64) core.Entry {
	return core.Entry{
		Seq: seq, QoS: 2, Share: awardGroup, Redelivered: true,
		Msg: &core.Message{ID: engine.MsgID{Origin: 1, Number: number}, TopicName: "t", QoS: 2},
	}
}

// award makes the replicated log award a message to the entry of a client.
func (s *sending) award(clientID string, e core.Entry) {
	s.t.Helper()
	cmd := fsm.RestoreLockCommand(fsm.LockFor(clientID, &e).Append(nil))
	require.Nil(s.t, s.State().Apply(1, "x", cmd))
}

// Guarantee 7: the messages of an inherited session may have copies. The heir keeps one that the
// session has won, even if a member with QoS 1 has acknowledged it, since it may have been sent.
func TestHeirKeepsWhatTheSessionHasWon(t *testing.T) {
	n := newSending(t, "x")
	in := &engine.FailoverSession{ClientID: "m", Stored: &fsm.Session{Expiry: 60}}
	for i := range uint64(2) {
		e := contested(i+1, i+1)
		n.Cluster.Internals().Acked.Add(engine.GroupMessage{ID: e.Msg.ID, Group: e.Share})
		in.Stored.Add(e)
	}
	n.award("m", contested(1, 1))
	heir := n.RestoreSession(in)
	heir.FinishRestore()
	heir.Internals().StopExpiry()
	require.Equal(t, []uint64{1}, numbers(heir))
}

// Guarantee 7: a session moves here with a QoS 2 message of its group. Its last home may be lost
// before the sender of the message has an answer, which then gives it to another member.
func TestMessagesOfASessionThatHasMovedMayHaveCopies(t *testing.T) {
	from, n := newSending(t, "x"), newSending(t, "x")
	old, e := from.member("m", awardGroup), contested(0, 1)
	e.Redelivered = false
	old.Queue().Push(e)
	whole, err := old.Internals().EncodeTransfer(0, 0)
	require.NoError(t, err)
	r, err := record.Open(whole)
	require.NoError(t, err)
	r.Byte()
	r.Uint()

	m := n.b.Internals().NewSession("m")
	m.Internals().Enter(engine.PhaseFetching)
	require.NoError(t, n.FinishFetch(m, r))
	require.Equal(t, 1, m.Queue().Len())
	m.Queue().Entries(func(e *core.Entry) { require.True(t, e.NeedsLock()) })
}

// Guarantee 7: a message is handed on in a batch that fails, but a member has acknowledged it. The
// session does not take it back.
func TestAcknowledgedMessageIsNotTakenBack(t *testing.T) {
	n := newSending(t, "x")
	m := n.member("m", awardGroup)
	m.Queue().Push(contested(0, 1))
	m.Queue().Push(contested(0, 2))
	lent := m.Queue().Reserve(func(*core.Entry) bool { return true })
	n.Cluster.Internals().Acked.Add(engine.GroupMessage{ID: lent[0].Msg.ID, Group: awardGroup})
	for i := range lent {
		m.Internals().FinishRedelivery(&lent[i], true, packets.ServerUnavailable, n.b.Internals().WatchEviction())
	}
	require.Equal(t, []uint64{2}, numbers(m))
}

// Guarantee 7: a member that is away for long does not keep a copy until its award is forgotten. A
// copy stays while its bid is on its way, which may win after a forfeit.
func TestCopyDoesNotOutliveItsAward(t *testing.T) {
	n := newSending(t, "x")
	m := n.member("m", awardGroup)
	require.True(t, n.b.Sessions().Internals().PutAfter(nil, m))
	m.Queue().Push(contested(0, 4))
	m.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 10, UseLocks: true})
	m.Queue().Pump(&outbox.Buffer{Pool: &*n.b.Internals().Pool}, 0)
	require.Len(t, m.Queue().NextToLock(), 1)
	n.award("other", contested(1, 4))
	for i := range uint64(3) {
		m.Queue().Push(contested(0, i+1))
	}
	n.award("m", contested(2, 1))
	for i := range uint64(fsm.LocksPerRound) {
		n.award("other", contested(2, 2+10*i))
	}
	n.Member.Internals().Wg.Wait()
	require.Equal(t, []uint64{4, 1, 3}, numbers(m))
}

// Guarantee 7: the last session of a client has had a message. Its new session must not take a
// copy, whose entry would have the same number, and so the award.
func TestNextSessionOfTheWinnerTakesNoCopy(t *testing.T) {
	n := newSending(t, "x")
	n.award("m", contested(1, 1))
	m := n.member("m", awardGroup)
	for i := range uint64(2) {
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 2},
			ID:     engine.MsgID{Origin: 1, Number: i + 1}, GroupsOnly: true,
		}.Build()
		(*stateMachine)(n.clusterNode).Receive("x",
			engine.AppendForward(forward.NewBatchBuffer(), r, []string{awardGroup}), func(err error) {
				require.NoError(t, err)
			})
	}
	require.Equal(t, []uint64{2}, numbers(m))
}

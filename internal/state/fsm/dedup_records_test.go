package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/session"
)

var client = dedup.Recipient{Kind: dedup.Session, Name: "client"}

// inStore returns the State of nodes that share a store, with a session at node a.
func inStore() *State {
	s := newScenario()
	s.state.AgreeOnSessions(SharedStore)
	s.do([]string{"up", "a"})
	s.do([]string{"up", "b"})
	s.do([]string{"claim", "a", "client"})
	s.do([]string{"move", "a", "client", "1", "-", "none"})
	return s.state
}

// entryFrom returns the entry of a message that may be repeated. at is the time when its exchange
// started.
func entryFrom(publisher string, seq, at uint64) *session.Entry {
	return &session.Entry{Seq: seq, Fresh: true, Msg: &session.Message{
		TopicName: "t", Publisher: publisher, Origin: &session.Origin{PacketID: 7, At: at},
	}}
}

// again is the Origin of a repetition of a message of entryFrom.
var again = &session.Origin{PacketID: 7, At: 20, Again: 15}

func applyRecords(s *State, node string, records ...[]byte) any {
	cmd := DedupRecordsCommand()
	for _, b := range records {
		cmd = append(cmd, b...)
	}
	return s.Apply(1, node, cmd)
}

// The record of a delivered QoS 2 message is deleted at the end of its exchange. An older
// deduplication record about the message may be applied again afterwards, because the session was
// written again. It must not restore the record, or the next message with the same packet
// identifier would be taken for a repetition.
func TestDedupRecordCountsOnce(t *testing.T) {
	s := inStore()
	has := func() bool { return s.Delivered.Has("pub", again, client) }
	require.Nil(t, applyRecords(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", 3, 10))))
	require.True(t, has())
	require.Nil(t, applyRecords(s, "a", RecordReleased("pub", 7, 11)))
	require.False(t, has())
	require.Nil(t, applyRecords(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", 3, 10))))
	require.False(t, has())
	require.Nil(t, applyRecords(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", 4, 12))))
	require.True(t, has())
}

// An older deduplication record that is applied again does not make later entries count as not
// recorded. Otherwise the successor of the session would take them for messages that nobody has
// accepted.
func TestOlderDedupRecordChangesNothing(t *testing.T) {
	s := inStore()
	for _, seq := range []uint64{3, 5, 3} {
		require.Nil(t, applyRecords(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", seq, 10))))
	}
	require.Equal(t, uint64(5), s.session("client").Recorded)
}

// Records about a session are ignored if they come from a node that is not its owner.
func TestDedupRecordsOfAnotherNodeHaveNoEffect(t *testing.T) {
	s := inStore()
	require.Nil(t, applyRecords(s, "b", RecordDelivered("client", 1, 0, entryFrom("pub", 3, 10))))
	require.Nil(t, applyRecords(s, "a", RecordDelivered("client", 1, 1, entryFrom("pub", 3, 10))))
	require.Nil(t, applyRecords(s, "a", RecordDelivered("client", 2, 0, entryFrom("pub", 3, 10))))
	require.True(t, s.Delivered.IsEmpty())
	require.Nil(t, RecordDelivered("client", 1, 0, &session.Entry{Msg: new(session.Message)}))
	require.Error(t, applyRecords(s, "a", []byte{77}).(error))
}

// Guarantee 5: the old owner of a session records a message after it has transferred the session,
// and before the move is applied. The new owner may not have this message. If the new owner fails,
// its successor must get the message. The new owner's own records use the same numbers, and they
// count.
func TestDedupRecordsAfterATransfer(t *testing.T) {
	for name, tc := range map[string]struct {
		newOwner bool   // has had the second message before the move
		from     uint64 // up to which the session was transferred
		has      bool   // the second message is known then
	}{
		"not had by the new owner": {false, 3, false},
		"had by the new owner":     {true, 3, true},
		"transferred with it":      {false, 5, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := inStore()
			claim := Claim{ClientID: "client"}
			claimed := s.Apply(2, "b", claim.Command()).(Claimed)
			if tc.newOwner {
				require.True(t, s.Delivered.Take("second", entryFrom("", 0, 10).Msg.Origin, client, false))
			}
			require.Nil(t, applyRecords(s, "a", RecordDelivered("client", 1, 0, entryFrom("first", 3, 10)),
				RecordDelivered("client", 1, 0, entryFrom("second", 5, 10))))
			m := Move{ClientID: "client", Claimed: claimed, Expiry: 60, From: tc.from}
			require.Equal(t, true, s.Apply(3, "b", m.Command()))
			require.True(t, s.Delivered.Has("first", again, client))
			require.Equal(t, tc.has, s.Delivered.Has("second", again, client))
			require.Equal(t, tc.newOwner, s.Delivered.HasLocally("second", again, client))
			require.Nil(t, applyRecords(s, "b", RecordDelivered("client", claimed.Epoch, 0,
				entryFrom("third", tc.from+1, 10))))
			require.True(t, s.Delivered.Has("third", again, client))
		})
	}
}

// While a session moves, the new owner collects messages. The command for the move contains them.
// They replace everything that was stored after the last message that the old owner has
// transferred.
func TestMoveTellsWhatTheNewOwnerHasCollected(t *testing.T) {
	s := newScenario()
	for _, line := range [][]string{
		{"up", "a"},
		{"up", "b"},
		{"claim", "a", "client"},
		{"move", "a", "client", "1", "-", "none"},
		{"change", "a", "client", "1", "4:four", "5:five"},
		{"claim", "b", "client"},
	} {
		s.do(line)
	}
	m := Move{ClientID: "client", Claimed: Claimed{2, "a"}, Expiry: 60, From: 4}
	m.Tail = []session.Entry{*entryFrom("pub", 5, 10)}
	require.Equal(t, true, s.state.Apply(1, "b", m.Command()))
	k := s.state.session("client")
	require.Len(t, k.Entries, 2)
	require.Equal(t, uint64(5), k.Recorded)
	require.True(t, s.state.Delivered.Has("pub", again, client))
}

// The successor of a session reads it from the store. There it finds messages that the failed owner
// had stored, but not recorded in the log, and records them.
func TestSuccessorFindsWhatWasNotRecorded(t *testing.T) {
	s := inStore()
	in := FailoverSession{ClientID: "client", Stored: &Session{Recorded: 3, Entries: []session.Entry{
		*entryFrom("recorded", 3, 10), *entryFrom("not recorded", 4, 10),
		{Seq: 5, Msg: new(session.Message)},
		{Seq: 6, State: session.Done},
	}}}
	s.TakeUnrecorded(&in)
	require.False(t, s.Delivered.Has("recorded", again, client))
	require.True(t, s.Delivered.Has("not recorded", again, client))
}

// Guarantee 7: until the successor has proposed its deduplication records, only the successor knows
// that a shared group has had a message. If the successor took it for committed, it would redeliver
// the message to a member on another node, which could get it a second time from the publisher
// after the failure of the successor.
func TestSuccessorAloneKnowsWhatWasNotRecordedForAGroup(t *testing.T) {
	s := inStore()
	e := entryFrom("pub", 4, 10)
	e.Share = "$share/g/t"
	s.TakeUnrecorded(&FailoverSession{ClientID: "client", Stored: &Session{Entries: []session.Entry{*e}}})
	group := dedup.Recipient{Kind: dedup.Group, Name: e.Share}
	require.True(t, s.Delivered.HasLocally("pub", again, group))
	applyRecords(s, "a", RecordDelivered("client", 1, s.placement("client").FailoverIndex, e))
	require.True(t, s.Delivered.HasAgreed("pub", again, group))
}

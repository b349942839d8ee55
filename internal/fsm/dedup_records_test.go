package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/session"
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
// began.
func entryFrom(publisher string, seq, at uint64) *session.Entry {
	return &session.Entry{Seq: seq, Fresh: true, Msg: &session.Message{
		TopicName: "t", Publisher: publisher, Origin: &session.Origin{PacketID: 7, At: at},
	}}
}

// again is the Origin of a repetition of a message of entryFrom.
var again = &session.Origin{PacketID: 7, At: 20, Again: 15}

func note(s *State, node string, notes ...[]byte) any {
	cmd := DedupRecordsCommand()
	for _, b := range notes {
		cmd = append(cmd, b...)
	}
	return s.Apply(1, node, cmd)
}

// The record of a delivered QoS 2 message is deleted at the end of its exchange. An older note
// about the message may be applied again afterwards, because the session was written again. It must
// not restore the record, or the next message with the same packet identifier would be taken for a
// repetition.
func TestNoteCountsOnce(t *testing.T) {
	s := inStore()
	has := func() bool { return s.Delivered.Has("pub", again, client) }
	require.Nil(t, note(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", 3, 10))))
	require.True(t, has())
	require.Nil(t, note(s, "a", RecordReleased("pub", 7, 11)))
	require.False(t, has())
	require.Nil(t, note(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", 3, 10))))
	require.False(t, has())
	require.Nil(t, note(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", 4, 12))))
	require.True(t, has())
}

// An older note that is applied again does not make later entries count as not noted. Otherwise the
// heir of the session would take them for messages that nobody has accepted.
func TestOlderNoteChangesNothing(t *testing.T) {
	s := inStore()
	for _, seq := range []uint64{3, 5, 3} {
		require.Nil(t, note(s, "a", RecordDelivered("client", 1, 0, entryFrom("pub", seq, 10))))
	}
	require.Equal(t, uint64(5), s.sessions["client"].Recorded)
}

// Notes about a session are ignored if they come from a node that is not its home.
func TestNotesOfAnotherAreVoid(t *testing.T) {
	s := inStore()
	require.Nil(t, note(s, "b", RecordDelivered("client", 1, 0, entryFrom("pub", 3, 10))))
	require.Nil(t, note(s, "a", RecordDelivered("client", 1, 1, entryFrom("pub", 3, 10))))
	require.Nil(t, note(s, "a", RecordDelivered("client", 2, 0, entryFrom("pub", 3, 10))))
	require.True(t, s.Delivered.IsEmpty())
	require.Nil(t, RecordDelivered("client", 1, 0, &session.Entry{Msg: new(session.Message)}))
	require.Error(t, note(s, "a", []byte{77}).(error))
}

// Guarantee 5: the old home of a session notes a message after it has handed the session over, and
// before the move is applied. The new home may not have this message. If the new home is lost, its
// heir must get the message. The new home's own notes use the same numbers, and they count.
func TestNotesAfterHandingOver(t *testing.T) {
	for name, tc := range map[string]struct {
		newHome bool   // has had the second message before the move
		from    uint64 // up to which the session was handed over
		has     bool   // the second message is known then
	}{
		"not had by the new home": {false, 3, false},
		"had by the new home":     {true, 3, true},
		"handed over with it":     {false, 5, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := inStore()
			claim := Claim{ClientID: "client"}
			claimed := s.Apply(2, "b", claim.Command()).(Claimed)
			if tc.newHome {
				require.True(t, s.Delivered.Take("second", entryFrom("", 0, 10).Msg.Origin, client, false))
			}
			require.Nil(t, note(s, "a", RecordDelivered("client", 1, 0, entryFrom("first", 3, 10)),
				RecordDelivered("client", 1, 0, entryFrom("second", 5, 10))))
			m := Move{ClientID: "client", Claimed: claimed, Expiry: 60, From: tc.from}
			require.Equal(t, true, s.Apply(3, "b", m.Command()))
			require.True(t, s.Delivered.Has("first", again, client))
			require.Equal(t, tc.has, s.Delivered.Has("second", again, client))
			require.Equal(t, tc.newHome, s.Delivered.HasLocally("second", again, client))
			require.Nil(t, note(s, "b", RecordDelivered("client", claimed.Epoch, 0,
				entryFrom("third", tc.from+1, 10))))
			require.True(t, s.Delivered.Has("third", again, client))
		})
	}
}

// While a session moves, the new home collects messages. The command for the move contains them.
// They replace everything that was stored after the last message that the old home has handed over.
func TestMoveTellsWhatTheNewHomeHasCollected(t *testing.T) {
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
	k := s.state.sessions["client"]
	require.Len(t, k.Entries, 2)
	require.Equal(t, uint64(5), k.Recorded)
	require.True(t, s.state.Delivered.Has("pub", again, client))
}

// The heir of a session reads it from the store. There it finds messages that the lost home had
// stored, but not noted in the log, and records them.
func TestHeirFindsWhatWasNotNoted(t *testing.T) {
	s := inStore()
	in := FailoverSession{ClientID: "client", Stored: &Session{Recorded: 3, Entries: []session.Entry{
		*entryFrom("noted", 3, 10), *entryFrom("not noted", 4, 10),
		{Seq: 5, Msg: new(session.Message)},
		{Seq: 6, State: session.Done},
	}}}
	s.TakeUnrecorded(&in)
	require.False(t, s.Delivered.Has("noted", again, client))
	require.True(t, s.Delivered.Has("not noted", again, client))
}

// Guarantee 7: until the heir has proposed its notes, only the heir knows that a shared group has
// had a message. If the heir took it for agreed, it would hand the message on to a member on
// another node, which could get it a second time from the publisher after the loss of the heir.
func TestHeirAloneKnowsWhatWasNotNotedForAGroup(t *testing.T) {
	s := inStore()
	e := entryFrom("pub", 4, 10)
	e.Share = "$share/g/t"
	s.TakeUnrecorded(&FailoverSession{ClientID: "client", Stored: &Session{Entries: []session.Entry{*e}}})
	group := dedup.Recipient{Kind: dedup.Group, Name: e.Share}
	require.True(t, s.Delivered.HasLocally("pub", again, group))
	note(s, "a", RecordDelivered("client", 1, s.placements["client"].FailoverIndex, e))
	require.True(t, s.Delivered.HasAgreed("pub", again, group))
}

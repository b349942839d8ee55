package fsm

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

// lockOf returns the Lock for the entry seq of a client, with the message number.
func lockOf(clientID string, seq, number uint64) DeliveryLock {
	return LockFor(clientID, &session.Entry{
		Seq: seq, Share: "$share/g/t", Msg: &session.Message{ID: session.ID{Number: number}},
	})
}

// The locks are bounded, and a State from a snapshot forgets the same ones at the same moment.
func TestLocksOfOldRoundsAreForgotten(t *testing.T) {
	s := newScenario()
	next := uint64(0)
	grant := func(count int) (told []string) {
		var list []DeliveryLock
		for range count {
			list = append(list, lockOf("m", next, next))
			next++
		}
		s.told = nil
		require.Nil(t, s.state.Apply(1, "a", RestoreLockCommand(appendLocks(nil, list))))
		return s.told
	}
	has := func(number uint64) bool {
		_, taken := s.state.LockHolder(lockOf("m", 0, number).Message)
		return taken
	}
	require.Equal(t, []string{"16384 locks have changed"}, grant(LocksPerRound))
	require.Contains(t, grant((roundsKept-1)*LocksPerRound), "the locks have aged")
	s = restore(t, s)
	require.True(t, has(0))
	require.Equal(t, []string{"16385 locks have changed", "the locks have aged"}, grant(1))
	require.False(t, has(LocksPerRound-1))
	require.True(t, has(LocksPerRound))
	require.Len(t, s.state.LockedMessages(), (roundsKept-1)*LocksPerRound+1)
}

func TestEachGroupHasItsOwnLock(t *testing.T) {
	m := &session.Message{ID: session.ID{Origin: 1, Number: 2}}
	require.NotEqual(t, MessageOf(&session.Entry{Msg: m, Share: "$share/g/t"}),
		MessageOf(&session.Entry{Msg: m, Share: "$share/h/t"}))
}

// locksOf parses "SEQ:MESSAGE …".
func locksOf(clientID string, args []string) (list []DeliveryLock) {
	for _, arg := range args {
		seq, message, _ := strings.Cut(arg, ":")
		list = append(list, lockOf(clientID, number(seq), number(message)))
	}
	return list
}

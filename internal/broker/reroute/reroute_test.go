package reroute

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
)

func history(indexes ...uint64) History {
	n := len(indexes) - 1
	return HistoryOf(&fsm.Placement{FailoverIndex: indexes[n], EarlierFailovers: indexes[:n]})
}

func TestTargetIncludesTheSessionsOfTheFailedNode(t *testing.T) {
	rerouted := Target{FailoverIndex: 20, SentAt: 12, SeenBy: []string{"has had it"}}
	held := Target{FailoverIndex: 20, HeldBack: true}
	forgetful := make([]uint64, fsm.MaxFailures+1)
	for i := range forgetful {
		forgetful[i] = uint64(100 + i)
	}
	for name, c := range map[string]struct {
		history        History
		rerouted, held bool
	}{
		"never failed over":            {History{}, false, false},
		"from an earlier node":         {history(10), false, false},
		"from the failed node":         {history(20), true, true},
		"has had it":                   {history(20), false, true},
		"there before the message":     {history(10, 20), true, true},
		"there only after the message": {history(15, 20), false, true},
		"has failed over again":        {history(20, 30), true, false},
		"from a later node":            {history(30), false, false},
		"may have forgotten it":        {history(forgetful...), true, false},
	} {
		require.Equal(t, c.rerouted, rerouted.Includes(name, c.history), name)
		require.Equal(t, c.held, held.Includes(name, c.history), name)
	}
}

func TestFailoverIsUnknownOnlyToASenderThatLags(t *testing.T) {
	for index, want := range map[uint64]bool{0: false, 19: true, 20: false} {
		require.Equal(t, want, history(20).IsUnknownAt(index), index)
	}
}

func TestSeenRecognisesCopies(t *testing.T) {
	message := func(number uint64, publisher string) *session.Message {
		return &session.Message{ID: session.ID{Origin: 1, Number: number}, Publisher: publisher}
	}
	e := &session.Entry{Msg: message(5, "p")}
	var none *Seen
	require.False(t, none.Has(e.Msg.ID) || none.IsBelowWatermark(e.Msg))
	require.Zero(t, none.Left(0))

	s := NewSeen(100)
	s.Add(e.Msg.ID, "a/#")
	s.RaiseWatermark(e.Msg)
	require.True(t, s.Has(e.Msg.ID))
	require.True(t, s.IsBelowWatermark(message(4, "p")))
	require.False(t, s.IsBelowWatermark(message(6, "p")))
	require.False(t, s.IsBelowWatermark(message(4, "other")))
	require.False(t, s.IsForFurtherSubscription(e, "a/#"))
	require.True(t, s.IsForFurtherSubscription(e, "#"))
	require.Positive(t, s.Left(100))
	require.Zero(t, s.Left(101))
}

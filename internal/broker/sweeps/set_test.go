package sweeps

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
)

type silent struct{ session.Log }

func (silent) Enqueued(*session.Entry) {}

// pagedQueue returns a queue whose entries have left memory, and what the store has of it.
func pagedQueue(t *testing.T, expiries ...int64) (q *session.Session, stored []session.Entry) {
	t.Helper()
	limits := &session.Limits{QueuedMessages: 100, QueuedBytes: 1 << 20}
	q = session.New(limits, silent{}, new(session.Rings))
	for _, expires := range expiries {
		m := &session.Message{TopicName: "t", QoS: 1, Expires: expires}
		require.True(t, q.Push(session.Entry{Msg: m, QoS: 1}))
	}
	q.Entries(func(e *session.Entry) { stored = append(stored, *e) })
	require.True(t, q.PageOut(q.Mark(), 0))
	return q, stored
}

func TestHousekeepingYieldsAndRunsOnce(t *testing.T) {
	q, _ := pagedQueue(t, 0, 0)
	var s Set
	locked, ordered := &Sweep{Kind: Locked}, &Sweep{Kind: Ordered}
	require.True(t, s.Start(locked, q.Paged()))
	require.False(t, s.Start(&Sweep{Kind: Locked}, q.Paged()))
	require.False(t, s.IsBusy())
	require.True(t, s.Start(ordered, q.Paged()))
	require.True(t, s.IsBusy())
	require.Same(t, ordered, s.Due(q, false))

	locked.Next, ordered.Next = 3, 3
	s.EndFinished(q.Paged())
	require.Equal(t, []*Sweep{locked}, s.All())
	require.Zero(t, locked.Next, "it was asked for again")
}

func TestExpiredEntriesAreTakenAndTheRestIsNotReadAgain(t *testing.T) {
	q, stored := pagedQueue(t, 500, 50, 300)
	var s Set
	w := s.OfExpired(q, 100, func(err error) { require.NoError(t, err) })
	s.Start(w, q.Paged())
	page, reads := s.NextPage(w, q.Paged())
	require.True(t, reads)
	require.Equal(t, fsm.Range{From: 1, Through: 3}, page)
	chosen, missing, _ := s.Apply(w, q, page, stored)
	require.Equal(t, []Fate{Drop}, chosen.Fates)
	require.Zero(t, missing)
	require.Equal(t, []uint64{2}, s.Taken())
	require.Nil(t, s.Due(q, false), "it waits for the store")
	s.Deleted()
	s.EndFinished(q.Paged())
	require.Empty(t, s.All())
	require.EqualValues(t, 300, q.Paged().FirstExpiry)

	for now, want := range map[int64]bool{299: false, 300: true} {
		w = s.OfExpired(q, now, func(error) {})
		s.Start(w, q.Paged())
		_, reads = s.NextPage(w, q.Paged())
		require.Equal(t, want, reads, now)
		s.Abort(nil)
	}
}

func TestOnlyOrderedSweepsGiveUp(t *testing.T) {
	q, _ := pagedQueue(t, 0)
	var s Set
	var got error
	s.Start(&Sweep{Kind: Unchecked}, q.Paged())
	s.Start(&Sweep{Kind: Ordered, Done: func(err error) { got = err }}, q.Paged())
	began, failure := time.Now(), errors.New("unreadable")
	s.ReadFailed(began, failure)
	s.ReadFailed(began.Add(timeout), failure)
	require.Len(t, s.All(), 2)
	s.ReadFailed(began.Add(timeout+1), failure)
	require.Equal(t, failure, got)
	require.Len(t, s.All(), 1)
}

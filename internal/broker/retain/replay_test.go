package retain

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

type silent struct{ session.Log }

func (silent) Enqueued(*session.Entry)           {}
func (silent) Ended(*session.Entry, session.Why) {}

func newQueue() *session.Session {
	limits := &session.Limits{QueuedMessages: 100, QueuedBytes: 1 << 20}
	return session.New(limits, silent{}, new(session.Rings))
}

func replayEntry(topic, payload string) session.Entry {
	return session.Entry{Msg: &session.Message{TopicName: topic, Payload: []byte(payload)}, QoS: 1}
}

func never(*session.Entry) bool { return false }

func TestOnlyAFewAreUnsent(t *testing.T) {
	for _, tc := range []struct{ size, most, want int }{
		{1, ReplayAhead, ReplayAhead}, {1, 2, 2}, {aheadBytes / 3, ReplayAhead, 2}, {2 * aheadBytes, ReplayAhead, 1},
	} {
		q, l := newQueue(), (*Replays[int])(nil).Add(1)
		require.True(t, l.AllSent(q))
		e := replayEntry("t", string(make([]byte, tc.size)))
		for l.Push(q, &e, tc.most) {
		}
		require.Equal(t, tc.want, q.Len())
		require.False(t, l.AllSent(q))
	}
}

func TestHeldMessagesOfATopicKeepTheOrderOfTheirNumbers(t *testing.T) {
	q := newQueue()
	var l *Replays[int]
	for i, payload := range []string{"older", "newer"} {
		l = l.Add(i)
		require.True(t, q.Push(replayEntry("t", payload)))
		require.False(t, l.HoldLast(q))
	}
	l.Release(q, 1, never, nil)
	require.True(t, l.EndFirst())
	var queued []session.Entry
	q.Entries(func(e *session.Entry) { queued = append(queued, *e) })
	require.Len(t, queued, 1)
	require.Equal(t, "older", string(queued[0].Msg.Payload))
	require.True(t, q.IsReserved(queued[0].Seq+1))

	l.Release(q, 1, never, nil)
	require.False(t, l.EndFirst())
	require.Zero(t, q.Reserved())
	require.Zero(t, l.Held())
}

func TestPruningKeepsTheHeldMessages(t *testing.T) {
	var l *Replays[int]
	for i := range ReplayAhead + 1 {
		l = l.Add(i)
		l.HoldQoS0(replayEntry(string(rune('A'+i)), ""))
	}
	isNeeded := func(i int) bool { return i == 4 }
	l.Prune(1, isNeeded)
	require.Equal(t, ReplayAhead+1, l.Len())
	l.Prune(0, isNeeded)
	require.Equal(t, 2, l.Len())

	l.DropQoS0(func(e *session.Entry) bool { return e.Msg.TopicName == "B" })
	var sent string
	l.Release(newQueue(), 1, never, func(e *session.Entry) { sent += e.Msg.TopicName })
	require.Equal(t, "ACD", sent)
	l.EndFirst()
	require.Equal(t, 4, l.First())
}

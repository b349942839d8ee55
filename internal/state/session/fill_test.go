package session

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFillForeseesExpireAndChangesNothing(t *testing.T) {
	s := New(&Limits{QueuedMessages: 3, QueuedBytes: 1 << 20}, ignoredLog{}, new(Rings))
	for _, expires := range []int64{10, 0, 30} {
		require.True(t, s.Push(Entry{QoS: 1, Msg: &Message{TopicName: "t", Expires: expires}}))
	}
	next := &Message{TopicName: "t"}
	size, mayExceed := s.Fill(20).For(next.Cost())
	require.False(t, mayExceed)
	require.Equal(t, 2, size.Len)
	require.Equal(t, 3, s.Len())
	s.Expire(next, 20)
	require.Equal(t, s.size(), size)
	size, _ = s.Fill(1 << 40).For(next.Cost())
	require.Equal(t, 2, size.Len, "a queue with room is not searched")
}

type ignoredLog struct{ Log }

func (ignoredLog) Enqueued(*Entry)   {}
func (ignoredLog) Ended(*Entry, Why) {}

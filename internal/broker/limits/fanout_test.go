package limits

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/session"
)

func TestListOverflowsAtItsLimitAndHoldsPublishersAtTwiceThat(t *testing.T) {
	var accounts Accounts
	accounts.Init()
	m := &session.Message{TopicName: "all", Payload: make([]byte, 1000)}
	b := NewFanout(&accounts, 20*memoryOf(m))
	var list []*fanout.Broadcast
	fillTo := func(n int) {
		for len(list) < n {
			next := &session.Message{TopicName: m.TopicName, Payload: m.Payload}
			next.ID.Number = uint64(1 + len(list))
			require.True(t, b.Store(next))
			require.False(t, b.Store(next))
			list = append(list, &fanout.Broadcast{Msg: next})
		}
	}
	fillTo(20)
	require.Empty(t, b.Overflow(list))
	fillTo(21)
	require.Equal(t, list[:6], b.Overflow(list), "a quarter, and the excess")
	fillTo(40)
	require.False(t, b.LacksRoom(m))
	fillTo(41)
	require.True(t, b.LacksRoom(m))
	require.Equal(t, Size{Len: 41, Bytes: 41 * m.Cost()}, b.Queue(""))

	for _, bc := range list {
		require.True(t, b.Forget(bc.Msg))
	}
	require.Zero(t, b.Queue(""))
	require.False(t, b.LacksRoom(m))
}

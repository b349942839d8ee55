package limits

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/metrics"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

func newSet(l Limits) *Set {
	accounts := new(Accounts)
	accounts.Init()
	s := new(Set)
	s.Init(Config{Accounts: accounts, Counters: new(metrics.Counters)}, l, Total{})
	return s
}

func TestDefaultOfAQueueStaysOneWhenItIsPassedBack(t *testing.T) {
	s := newSet(Limits{QueuedBytes: 1000})
	require.Equal(t, Overflow{Messages: true}, s.Load().Queue().Overflow)
	s.Replace(s.Load().Limits)
	require.Equal(t, Overflow{Messages: true}, s.Load().Queue().Overflow)
	require.False(t, s.HasOwnWriteTimeout())
	s.Replace(Limits{QueuedMessages: 5, WriteTimeout: time.Second})
	require.Equal(t, Overflow{Bytes: true}, s.Load().Queue().Overflow)
	require.True(t, s.HasOwnWriteTimeout())
}

func TestUserMayRaiseItsQueueButNotThePacketSize(t *testing.T) {
	s := newSet(Limits{QueuedMessages: 10, MaximumPacketSize: 100})
	a := s.ForClient(&Client{QueuedMessages: 20, QueuedBytes: -1, MaximumPacketSize: 200})
	require.Equal(t, Queue{core.Size{Len: 20, Bytes: defaultQueuedBytes}, Overflow{Bytes: true}}, a.Queue())
	require.Equal(t, 20, a.Core.QueuedMessages)
	require.EqualValues(t, 100, a.MaximumPacketSize)
	require.Same(t, s.Load(), s.ForClient(nil))
	require.Same(t, a, s.Renew(a, a.Queue()), "sessions share equal limits")
}

func TestPreviewCountsNoRefusal(t *testing.T) {
	s := newSet(Limits{TopicLevels: 2})
	p := &packets.Publish{TopicName: "a/b/c"}
	_, _, err := s.Preview(p, 0)
	require.ErrorIs(t, err, ErrTopicTooLong)
	require.Zero(t, s.Refused()["topic"])
	refusal, _ := s.CheckPublish(p, "", nil)
	require.Same(t, ErrTopicTooLong, refusal)
	require.EqualValues(t, 1, s.Refused()["topic"])
}

package session

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func frame(topic byte) []byte { return []byte{0x30, 3, 0, 1, topic} }

func qos0Entry(topic string) *Entry {
	return &Entry{Msg: &Message{TopicName: topic}}
}

func TestFramesAreJoinedAndDroppedSingly(t *testing.T) {
	var q QoS0Queue
	require.False(t, q.JoinFrame(frame('a'), "", QoS0Arrival{}))
	q.PushFrame(frame('a'), "", QoS0Arrival{})
	require.False(t, q.JoinFrame(frame('x'), "group", QoS0Arrival{}))
	require.False(t, q.JoinFrame(frame('x'), "", QoS0Arrival{After: 1}))
	require.False(t, q.JoinFrame(frame('x'), "", QoS0Arrival{At: int64(moment)}))
	require.True(t, q.JoinFrame(frame('b'), "", QoS0Arrival{}))
	q.Push(qos0Entry("c"), QoS0Arrival{})

	q.DropIf(func(e *Entry) bool { return e.Msg.TopicName == "a" })
	var left string
	q.DropAll(func(topic string) { left += topic })
	require.Equal(t, "bc", left)
	require.True(t, q.IsEmpty())
}

func TestABurstMayWaitLongerThanAnOverload(t *testing.T) {
	const wait = 100
	for name, tc := range map[string]struct{ lastAt, firstDrop int64 }{
		"burst":    {50, burstWaitFactor*wait + 1},
		"overload": {1000, wait + 1},
	} {
		var q QoS0Queue
		now := int64(0)
		for dropped := false; ; now++ {
			q.DropStale(now, wait, func(string) { dropped = true })
			if dropped {
				break
			}
			if now <= tc.lastAt {
				q.Push(qos0Entry("t"), QoS0Arrival{At: now})
			}
		}
		require.Equal(t, tc.firstDrop, now, name)
		require.Equal(t, name == "overload", q.IsOverloaded())
	}
}

func TestLinkGrowsSlowlyAndShrinksAtOnce(t *testing.T) {
	var l QoS0Link
	require.False(t, l.IsFilledBy(1<<30))
	l.Waits()
	l.Wrote(1<<20, time.Millisecond)
	require.EqualValues(t, 2*leastShare, l.share)
	l.Wrote(leastShare, time.Second)
	require.True(t, l.IsFilledBy(leastShare))
}

func TestDeferredGivesNoDroppedMessage(t *testing.T) {
	var d QoS0Deferred
	d.Push(*qos0Entry("a"))
	d.Push(*qos0Entry("b"))
	d.DropIf(func(e *Entry) bool { return e.Msg.TopicName == "a" })
	require.False(t, d.Take(1))
	require.True(t, d.Take(2))
	require.Zero(t, d.Bytes())
}

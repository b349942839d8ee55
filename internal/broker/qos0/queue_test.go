package qos0

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

func frame(topic byte) []byte { return []byte{0x30, 3, 0, 1, topic} }

func entry(topic string) *session.Entry {
	return &session.Entry{Msg: &session.Message{TopicName: topic}}
}

func TestFramesAreJoinedAndDroppedSingly(t *testing.T) {
	var q Queue
	require.False(t, q.JoinFrame(frame('a'), "", Arrival{}))
	q.PushFrame(frame('a'), "", Arrival{})
	require.False(t, q.JoinFrame(frame('x'), "group", Arrival{}))
	require.False(t, q.JoinFrame(frame('x'), "", Arrival{After: 1}))
	require.False(t, q.JoinFrame(frame('x'), "", Arrival{At: int64(moment)}))
	require.True(t, q.JoinFrame(frame('b'), "", Arrival{}))
	q.Push(entry("c"), Arrival{})

	q.DropIf(func(e *session.Entry) bool { return e.Msg.TopicName == "a" })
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
		var q Queue
		now := int64(0)
		for dropped := false; ; now++ {
			q.DropStale(now, wait, func(string) { dropped = true })
			if dropped {
				break
			}
			if now <= tc.lastAt {
				q.Push(entry("t"), Arrival{At: now})
			}
		}
		require.Equal(t, tc.firstDrop, now, name)
		require.Equal(t, name == "overload", q.IsOverloaded())
	}
}

func TestLinkGrowsSlowlyAndShrinksAtOnce(t *testing.T) {
	var l Link
	require.False(t, l.IsFilledBy(1<<30))
	l.Waits()
	l.Wrote(1<<20, time.Millisecond)
	require.EqualValues(t, 2*leastShare, l.share)
	l.Wrote(leastShare, time.Second)
	require.True(t, l.IsFilledBy(leastShare))
}

func TestDeferredGivesNoDroppedMessage(t *testing.T) {
	var d Deferred
	d.Push(*entry("a"))
	d.Push(*entry("b"))
	d.DropIf(func(e *session.Entry) bool { return e.Msg.TopicName == "a" })
	require.False(t, d.Take(1))
	require.True(t, d.Take(2))
	require.Zero(t, d.Bytes())
}

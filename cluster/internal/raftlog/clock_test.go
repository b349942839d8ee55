package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clock"
)

// A node adopts the common time from a node that has known it for longer, and ignores that of a
// node that has known it for a shorter time. If both times are possible within the delay of the
// message, the node keeps its own.
func TestClockAdoptsTheOlderTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wall := time.Now()
		old := newClock(wall, clock.NewUptime(nil))
		time.Sleep(time.Minute)
		young := newClock(time.Now().Add(-time.Hour), clock.NewUptime(nil))
		require.True(t, young.older(old.read()))
		require.False(t, old.older(young.read()))

		exchange := func(c *clusterClock, with *clusterClock, there, back time.Duration) {
			sent := c.uptime.Elapsed()
			time.Sleep(there)
			r := with.read()
			time.Sleep(back)
			require.NotZero(t, r.at)
			c.adjust(r, sent)
		}
		exchange(young, old, 20*time.Millisecond, 0)
		require.InDelta(t, old.now(), young.now(), float64(10*time.Millisecond))
		require.False(t, old.older(young.read()))
		require.False(t, young.older(old.read()))
		third := newClock(time.Now().Add(time.Hour), clock.NewUptime(nil))
		exchange(old, third, 0, 0)
		require.Equal(t, time.Now().UnixNano(), old.now())
		exchange(third, young, 0, 0)
		require.Equal(t, young.now(), third.now(), "the time is as old as those who brought it")

		was := young.now() - old.now()
		exchange(young, old, 30*time.Millisecond, 30*time.Millisecond)
		require.Equal(t, was, young.now()-old.now(), "it may be right")
		exchange(young, old, 0, 0)
		require.Equal(t, old.now(), young.now())
		time.Sleep(time.Hour)
		require.Equal(t, old.now(), young.now())
		require.Equal(t, time.Hour+time.Minute, old.read().age.Truncate(time.Minute))
	})
}

// If all nodes have just started, they agree on a time that a majority of their clocks supports, so
// that one wrong clock does not make sessions and messages expire early.
func TestNodesThatHaveAllJustStartedUseTheMedianTime(t *testing.T) {
	for _, test := range []struct {
		ahead []time.Duration // of this node's clock
		want  time.Duration
	}{
		{nil, 0},
		{[]time.Duration{time.Hour}, 0},
		{[]time.Duration{-time.Hour}, -time.Hour}, // nobody can tell which is right
		{[]time.Duration{-time.Hour, time.Second}, 0},
		{[]time.Duration{time.Hour, time.Second}, time.Second},
		{[]time.Duration{time.Hour, time.Second, 2 * time.Second}, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newClock(time.Now(), clock.NewUptime(nil))
			ahead := make([]int64, len(test.ahead))
			for i, d := range test.ahead {
				ahead[i] = int64(d)
			}
			c.useMedian(ahead, time.Minute)
			require.Equal(t, test.want, time.Duration(c.now()-time.Now().UnixNano()))
			require.True(t, c.read().synced)
			require.Equal(t, time.Minute, c.read().age)
		})
	}
}

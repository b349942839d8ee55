package clock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var set, suspended time.Duration
		c := NewUptime(func() (_, _ time.Duration) { return set + suspended, suspended })
		for _, step := range []struct {
			name                string
			set, suspend        time.Duration
			elapsed, maxElapsed time.Duration // besides the second that each step takes
		}{
			{name: "nothing"},
			{name: "suspend", suspend: time.Hour, elapsed: time.Hour, maxElapsed: time.Hour},
			{name: "forward", set: time.Minute, maxElapsed: time.Minute},
			{name: "back", set: -time.Hour},
			{name: "forward after back", set: time.Minute, maxElapsed: time.Minute},
			{
				name: "back during a suspend", set: -time.Hour, suspend: time.Minute,
				elapsed: time.Minute, maxElapsed: time.Minute,
			},
		} {
			elapsed, maxElapsed := c.Elapsed(), c.MaxElapsed()
			time.Sleep(time.Second)
			before, lease := time.Now(), c.After(time.Second)
			set += step.set
			suspended += step.suspend
			require.Equal(t, time.Second+step.elapsed, c.Elapsed()-elapsed, step.name)
			require.Equal(t, time.Second+step.maxElapsed, c.MaxElapsed()-maxElapsed, step.name)
			require.Equal(t, step.maxElapsed > 0, c.HasSkippedSince(before), step.name)
			require.Equal(t, step.maxElapsed > 0, lease.HasPassed(), step.name)
		}
	})
}

func BenchmarkMaxElapsed(b *testing.B) {
	c := NewUptime(nil)
	for b.Loop() {
		c.MaxElapsed()
	}
}

// A busy machine interrupts the thread while it creates an Uptime.
func TestBeganAndElapsedAddUpToTheWallClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		interrupt := sync.OnceFunc(func() { time.Sleep(30 * time.Millisecond) })
		c := NewUptime(func() (ahead, suspended time.Duration) {
			interrupt()
			return time.Hour, 0
		})
		time.Sleep(time.Second)
		require.Equal(t, time.Now().Add(time.Hour).UnixNano(), c.Began().Add(c.Elapsed()).UnixNano())
	})
}

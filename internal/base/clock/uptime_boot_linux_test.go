package clock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestClockOfLinux(t *testing.T) {
	require.Equal(t, unix.CLOCK_BOOTTIME, clockBoottime)
	var before unix.Timespec
	require.NoError(t, unix.ClockGettime(unix.CLOCK_BOOTTIME, &before))
	boot, ok := sinceBoot()
	require.True(t, ok)
	require.GreaterOrEqual(t, int64(boot), before.Nano())
}

// In a suspend, the wall clock and that of the boot move away from the monotonic clock.
func TestSuspendWithRealClocks(t *testing.T) {
	c := NewUptime(nil)
	before := *c.last.Load()
	require.NotZero(t, before.boot)
	before.wall -= time.Hour
	before.boot -= time.Hour
	c.last.Store(&before)
	require.GreaterOrEqual(t, c.Elapsed(), time.Hour)
	require.Less(t, c.MaxElapsed(), 2*time.Hour)
}

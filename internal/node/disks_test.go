package node

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/limits"
)

// Queues are limited by the space that is free. A node that has just started hears of the disks of
// other nodes before it has checked its own disk, and must not take its own disk for full.
func TestUncheckedDiskLimitsNoQueue(t *testing.T) {
	var d disks
	_, all := d.record("other", false, diskLimit{room: 500 << 20, forQueues: 600 << 20}, 0)
	require.Equal(t, limits.Disks{Free: math.MaxInt64, RoomElsewhere: 600 << 20}, all)
	_, all = d.record("own", true, diskLimit{room: 100 << 20, forQueues: math.MaxInt64}, 0)
	require.Equal(t, limits.Disks{Free: 100 << 20, RoomElsewhere: 600 << 20}, all)
}

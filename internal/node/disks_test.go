package node

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Queues are limited by the room that is free. A node that has just started hears of the disks of
// other nodes before it has checked its own disk, and must not take its own disk for full.
func TestUncheckedDiskLimitsNoQueue(t *testing.T) {
	var d disks
	_, free := d.record("other", false, 500<<20, 0)
	require.EqualValues(t, 500<<20, free)
	_, free = d.record("own", true, 100<<20, 0)
	require.EqualValues(t, 100<<20, free)
}

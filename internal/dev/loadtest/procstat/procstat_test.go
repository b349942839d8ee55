//go:build integration && linux

package procstat

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOwnProcess(t *testing.T) {
	before, err := CPU(os.Getpid())
	require.NoError(t, err)
	require.Contains(t, Processes(), os.Getpid())
	after, err := CPU(os.Getpid())
	require.NoError(t, err)
	require.Greater(t, after, before)

	now, peak, err := RSS(os.Getpid())
	require.NoError(t, err)
	require.Greater(t, now, int64(1<<20))
	require.Greater(t, peak, now/2)

	_, err = CPU(1 << 27) // greater than any process ID
	require.Error(t, err)
	_, err = Steal()
	require.NoError(t, err)
	kernel, err := KernelMemory()
	require.NoError(t, err)
	require.Positive(t, kernel.Available)
}

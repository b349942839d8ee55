//go:build integration

package testservers

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestEndedChildStandsStill checks that a zombie does not count as running. Otherwise SignalAll
// would wait forever if a child process ends while its parent is stopped.
func TestEndedChildStandsStill(t *testing.T) {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		t.Skip("this system has no /proc")
	}
	cmd := exec.Command("sleep", "60")
	require.NoError(t, cmd.Start())
	require.True(t, runs(cmd.Process.Pid))
	require.NoError(t, cmd.Process.Signal(syscall.SIGKILL))
	await(t, "the process has ended", func() bool {
		_, lives := parentOf(cmd.Process.Pid)
		return !lives
	})
	require.False(t, runs(cmd.Process.Pid), "a zombie")
	require.Error(t, cmd.Wait())
	require.False(t, runs(cmd.Process.Pid))
}

package brokertest

import (
	"os"
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/memory"
)

func TestProgramHasAMemoryLimitByDefault(t *testing.T) {
	ofRuntime := debug.SetMemoryLimit(-1)
	m := start(t).Metrics()
	require.Positive(t, m.MemoryLimit)
	require.LessOrEqual(t, int64(m.MemoryLimit), memory.MachineSize(os.DirFS("/")))
	require.Positive(t, m.MemoryUsed)
	require.Equal(t, ofRuntime, debug.SetMemoryLimit(-1))
	require.Zero(t, start(t, shoal.WithMemoryLimit(0)).Metrics().MemoryLimit)
}

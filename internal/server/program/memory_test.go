package program

import (
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"runtime/debug"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/server/config"
)

// container is a file system with the control group of a process.
type container struct{ fstest.MapFS }

func newContainer() container {
	return container{fstest.MapFS{
		"proc/self/cgroup": {Data: []byte("0::/\n")},
		"proc/meminfo":     {Data: []byte("MemTotal:        1000000 kB\n")},
	}}
}

func (c container) set(file string, limit any) {
	c.MapFS["sys/fs/cgroup/"+file] = &fstest.MapFile{Data: fmt.Appendln(nil, limit)}
}

// startIn returns a program in a container, and its broker.
func startIn(t *testing.T, c container, env ...string) (*App, *shoal.Broker) {
	t.Helper()
	l, err := config.Load(nil, env, io.Discard)
	require.NoError(t, err)
	a := &App{Loaded: l, inForce: l, Log: slog.New(slog.DiscardHandler)}
	a.memory = newMemoryLimits(l, c)
	t.Cleanup(a.memory.undo)
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithMemoryLimit(a.memory.broker))
	require.NoError(t, err)
	return a, b
}

func TestMemoryLimitFollowsTheContainer(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	c := newContainer()
	a, b := startIn(t, c)
	require.EqualValues(t, 819_200_000, b.Metrics().MemoryLimit, "a share of the machine")
	for _, step := range []struct {
		file              string
		value             any
		broker, collector int64
		packet            uint32
	}{
		{"memory.max", 400_000_000, 360_000_000, 288_000_000, 11_250_000},
		{"memory.high", 200_000_000, 180_000_000, 144_000_000, 5_625_000},
		{"memory.high", "max", 360_000_000, 288_000_000, 11_250_000},
		{"memory.max", "max", 819_200_000, 655_360_000, 25_600_000},
		{"memory.max", 2_000_000_000, 819_200_000, 655_360_000, 25_600_000},
	} {
		c.set(step.file, step.value)
		a.followContainer(b)
		require.EqualValues(t, step.broker, b.Metrics().MemoryLimit, step)
		require.Equal(t, step.collector, debug.SetMemoryLimit(-1), step)
		require.Equal(t, step.packet, b.Limits().MaximumPacketSize, step)
	}
}

func TestNoMemoryLimitIsAChoice(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	a, b := startIn(t, newContainer(), "SHOAL_LIMITS_MEMORY=0")
	require.Zero(t, b.Metrics().MemoryLimit)
	require.Equal(t, a.memory.original, debug.SetMemoryLimit(-1))
}

func TestChosenMemoryLimitsStay(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	c := newContainer()
	a, b := startIn(t, c, "SHOAL_LIMITS_MEMORY=1GiB")
	c.set("memory.max", 500_000_000)
	a.followContainer(b)
	require.EqualValues(t, 1<<30, b.Metrics().MemoryLimit)
	require.EqualValues(t, 450_000_000, debug.SetMemoryLimit(-1))

	t.Setenv("GOMEMLIMIT", "off")
	debug.SetMemoryLimit(math.MaxInt64) // as the runtime does at its start
	a, b = startIn(t, c)
	a.followContainer(b)
	require.Zero(t, b.Metrics().MemoryLimit)
}

// withoutDescriptors is the file system of a process that can open no more files.
type withoutDescriptors struct{}

func (withoutDescriptors) Open(string) (fs.File, error) { return nil, syscall.EMFILE }

func TestMemoryLimitStaysWhileItCannotBeRead(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	c := newContainer()
	c.set("memory.max", 400_000_000)
	a, b := startIn(t, c)
	a.memory.root = withoutDescriptors{}
	a.followContainer(b)
	require.EqualValues(t, 360_000_000, b.Metrics().MemoryLimit)
}

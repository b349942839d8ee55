package memory

import (
	"context"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// machine returns the files of a machine, with a container if its limit is not "max".
func machine(kiB int64, container any) fstest.MapFS {
	return fstest.MapFS{
		"proc/meminfo":             {Data: fmt.Appendf(nil, "MemTotal:   %d kB\nMemFree: 1 kB\n", kiB)},
		"proc/self/cgroup":         {Data: []byte("0::/\n")},
		"sys/fs/cgroup/memory.max": {Data: fmt.Append(nil, container)},
	}
}

func TestDefaultIsTheContainerOrTheMachine(t *testing.T) {
	root := machine(1<<20, "max")
	b := newDefault(root)
	require.EqualValues(t, 1<<30, b.Limit())
	now := time.Unix(1000, 0)
	for container, want := range map[int64]int64{1 << 29: 1 << 29, 1 << 31: 1 << 30} {
		root["sys/fs/cgroup/memory.max"].Data = fmt.Append(nil, container)
		now = now.Add(resizeInterval)
		b.look(now)
		require.Equal(t, want, b.Limit())
	}
	require.Positive(t, MachineSize(os.DirFS("/")))
}

func TestDefaultRefusesOnlyWhenTheMachineRunsShort(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(math.MaxInt64))
	followReach()
	updateReach()
	size := Used() // so the process fills the machine
	live := size / 100 * 70
	b := newDefault(machine(int64(size>>10), "max")).WithLive(func() uint64 { return live })
	b.free = func() {}
	b.look(time.Unix(1000, 0))
	require.True(t, b.Over())
	require.False(t, b.InReserve())

	debug.SetMemoryLimit(b.Limit() / 100 * 95)
	b.look(time.Unix(1001, 0))
	require.False(t, b.Over(), "the runtime takes care of the garbage")
	live = size / 100 * 80
	b.look(time.Unix(1002, 0))
	require.True(t, b.InReserve())
}

func TestBudgetHasNoTimerUntilTheProcessGrows(t *testing.T) {
	debug.FreeOSMemory()
	grown := 4*Used() + 16<<20
	synctest.Test(t, func(t *testing.T) {
		b := New(int64(needShare * grown))
		looks := 0
		b.used = func() uint64 { looks++; return 1 }
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go b.Run(ctx)
		require.False(t, b.Over())
		require.True(t, b.Fits(1<<20))
		time.Sleep(time.Hour)
		require.Zero(t, looks)

		ballast := make([]byte, grown)
		for reach.Load() < grown {
			runtime.GC()
		}
		runtime.KeepAlive(ballast)
		require.False(t, b.Over())
		synctest.Wait()
		require.Equal(t, 1, looks)
	})
}

// BenchmarkOver measures what each message pays for a limit that is far away.
func BenchmarkOver(b *testing.B) {
	for name, limit := range map[string]int64{"none": 0, "default": Default} {
		b.Run(name, func(b *testing.B) {
			budget := New(limit)
			for b.Loop() {
				budget.Over()
			}
		})
	}
}

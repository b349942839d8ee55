package memory

import (
	"context"
	"math"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBudgetIsOverUntilThereIsRoomAgain(t *testing.T) {
	var used, garbage uint64
	collected := 0
	b := NewOf(1000, func() uint64 { return used + garbage }, func() { garbage = 0; collected++ })
	now := time.Unix(1000, 0)
	look := func(live, waste uint64) bool {
		now = now.Add(interval)
		used, garbage = live, waste
		b.look(now)
		return b.Over()
	}
	require.False(t, look(500, 300))
	require.Zero(t, collected)
	require.False(t, look(500, 450), "garbage is collected before anything is refused")
	require.Equal(t, 1, collected)
	require.True(t, look(500, 450), "the collector does not run all the time")
	now = now.Add(freeInterval)
	require.False(t, look(500, 450))
	require.True(t, look(900, 0))
	require.True(t, look(860, 0), "there must be some room before more is let in")
	require.False(t, look(840, 0))
	nowUsed, limit := b.Now()
	require.EqualValues(t, 840, nowUsed)
	require.EqualValues(t, 1000, limit)
}

func TestGarbageDoesNotKeepABudgetOver(t *testing.T) {
	used := uint64(950)
	b := NewOf(1000, func() uint64 { return used }, func() {})
	now := time.Unix(1000, 0)
	b.look(now)
	require.True(t, b.Over())
	used, b.free = 880, func() { used = 10 } // less than what begins to refuse load
	b.look(now.Add(freeInterval))
	require.False(t, b.Over())
}

func TestGarbageMakesRoomForWhatDoesNotFit(t *testing.T) {
	used := uint64(700)
	b := NewOf(1000, func() uint64 { return used }, func() { used = 100 })
	b.look(time.Unix(1000, 0))
	require.True(t, b.Fits(0))
	require.True(t, b.Fits(100))
	require.False(t, b.Fits(300))
	b.look(time.Unix(1001, 0))
	require.True(t, b.Fits(300))
	require.False(t, b.Over())
}

func TestNoBudgetIsNeverUsedUp(t *testing.T) {
	b := New(0)
	require.Equal(t, int64(math.MaxInt64), b.Room(1))
	require.False(t, b.Over())
	require.True(t, b.Fits(1<<40))
	used, limit := b.Now()
	require.Zero(t, used+limit)
}

func TestBudgetWatchesUntilItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var used atomic.Uint64
		used.Store(950)
		b := NewOf(1000, used.Load, func() {})
		ctx, cancel := context.WithCancel(t.Context())
		go b.Run(ctx)
		synctest.Sleep(interval)
		require.True(t, b.Over())
		used.Store(10)
		synctest.Sleep(2 * interval)
		require.False(t, b.Over())
		cancel()
	})
}

func TestBudgetFollowsItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var measured atomic.Bool
		used := func() uint64 {
			measured.Store(true)
			return 950
		}
		b := NewOf(0, used, func() {}).WithLive(used)
		go b.Run(t.Context())
		time.Sleep(time.Second)
		require.False(t, measured.Load(), "without a limit there is nothing to measure")
		for _, limit := range []int64{1000, 2000, 1000, 0} {
			b.SetLimit(limit)
			synctest.Sleep(interval)
			require.Equal(t, limit == 1000, b.Over(), limit)
			require.Equal(t, limit == 1000, b.InReserve(), limit)
			require.Equal(t, limit != 1000, b.Fits(1), limit)
		}
	})
}

func TestUsedIsWhatTheProcessHas(t *testing.T) {
	debug.FreeOSMemory() // otherwise the block may take the place of garbage
	before := Used()
	block := make([]byte, 64<<20)
	for i := range block {
		block[i] = 1
	}
	require.Greater(t, Used(), before+32<<20)
	runtime.KeepAlive(block)
}

func TestContainerLimit(t *testing.T) {
	file := func(s string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(s)} }
	for name, c := range map[string]struct {
		files fstest.MapFS
		limit int64
		from  string
	}{
		"none": {fstest.MapFS{}, 0, ""},
		"no container": {fstest.MapFS{
			"proc/self/cgroup":         file("0::/\n"),
			"sys/fs/cgroup/memory.max": file("max\n"),
		}, 0, ""},
		"version 2": {
			fstest.MapFS{
				"proc/self/cgroup":         file("0::/\n"),
				"sys/fs/cgroup/memory.max": file("536870912\n"),
			},
			512 << 20, "/sys/fs/cgroup/memory.max",
		},
		"version 2, an outer group has less": {
			fstest.MapFS{
				"proc/self/cgroup": file("0::/system.slice/shoal.service\n"),
				"sys/fs/cgroup/system.slice/shoal.service/memory.max": file("2000000000"),
				"sys/fs/cgroup/system.slice/memory.max":               file("1000000000"),
			},
			1_000_000_000, "/sys/fs/cgroup/system.slice/memory.max",
		},
		"version 2, MemoryHigh is below MemoryMax": {
			fstest.MapFS{
				"proc/self/cgroup":                        file("0::/shoal.service\n"),
				"sys/fs/cgroup/shoal.service/memory.max":  file("2000000000"),
				"sys/fs/cgroup/shoal.service/memory.high": file("1000000000"),
			},
			1_000_000_000, "/sys/fs/cgroup/shoal.service/memory.high",
		},
		"version 2, seen from inside": {
			fstest.MapFS{
				"proc/self/cgroup":         file("0::/docker/abc\n"),
				"sys/fs/cgroup/memory.max": file("1073741824"),
			},
			1 << 30, "/sys/fs/cgroup/memory.max",
		},
		"version 1": {
			fstest.MapFS{
				"proc/self/cgroup":                                      file("11:cpu,cpuacct:/docker/abc\n7:memory:/docker/abc\n1:name=systemd:/docker/abc\n"),
				"sys/fs/cgroup/memory/memory.limit_in_bytes":            file("9223372036854771712"),
				"sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes": file("268435456"),
			},
			256 << 20, "/sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes",
		},
		"version 1 without a limit": {
			fstest.MapFS{
				"proc/self/cgroup":                           file("7:hugetlb,memory:/\n"),
				"sys/fs/cgroup/memory/memory.limit_in_bytes": file("9223372036854771712"),
			}, 0, "",
		},
		"a path that leaves": {
			fstest.MapFS{
				"proc/self/cgroup":         file("0::/../../etc\nnonsense\n"),
				"sys/fs/cgroup/memory.max": file("1000"),
			}, 1000, "/sys/fs/cgroup/memory.max",
		},
	} {
		t.Run(name, func(t *testing.T) {
			limit, from := ContainerLimit(c.files)
			require.Equal(t, c.limit, limit)
			require.Equal(t, c.from, from)
		})
	}
}

//go:build integration

package kepttest

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/disk"
)

// onSmallDisk runs a test on a single broker, and on three nodes of which the last has the disk.
func onSmallDisk(t *testing.T, mebibytes int, test func(t *testing.T, s *system, dir string)) {
	t.Helper()
	t.Run("single", func(t *testing.T) {
		dir := testservers.SmallDisk(t, mebibytes).Dir
		synctest.Test(t, func(t *testing.T) {
			store := func() shoal.Storage { return disk.Open(filepath.Join(dir, "mqtt.db")) }
			test(t, startSingle(t, with(), store), dir)
		})
	})
	t.Run("three nodes", func(t *testing.T) {
		dir := testservers.SmallDisk(t, 2*mebibytes).Dir
		synctest.Test(t, func(t *testing.T) {
			small := clustertest.WithConfig(func(node int, c *cluster.Config) {
				if node == 2 {
					c.Dir = filepath.Join(dir, "node")
				}
			})
			test(t, &system{t: t, cluster: clustertest.New(t, 3, clustertest.WithDisk(), small)}, dir)
		})
	})
}

// A real store frees the space of dropped messages late.
func TestForgottenSessionsGiveSpaceBackOnADisk(t *testing.T) {
	longtest.Only(t, "it fills a real disk")
	const size, messages = 64 << 10, 40
	onSmallDisk(t, 100, func(t *testing.T, s *system, _ string) {
		forgotten := []string{"a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"}
		for i, id := range forgotten {
			s.leave(id, id)
			for left, began := 1600/(4+i), time.Now(); left > 0; time.Sleep(100 * time.Millisecond) {
				left -= s.offer(id, left, size)
				require.Less(t, time.Since(began), 15*time.Second, "a forgotten session stops nobody")
			}
		}
		s.leave("backend", "t")
		require.Equal(t, messages, s.offer("t", messages, size))
		c := s.connect(1, "backend")
		require.True(t, c.Ack.SessionPresent)
		requireNumbers(t, c, messages)
		for _, id := range forgotten {
			require.Greater(t, s.queueOf(id).Queued, messages, "%s keeps its share", id)
		}
	})
}

// ring is a bridge that delivers nothing, with a ring buffer that is larger than the disk.
type ring struct{}

func (ring) Name() string           { return "ring" }
func (ring) Bind(*shoal.BridgeHost) {}

func (ring) Run(ctx context.Context, h *shoal.BridgeHost) error {
	_, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t"}, RingBytes: 1 << 30})
	if err == nil {
		<-ctx.Done()
	}
	return err
}

func TestRingBufferNeverFillsTheDisk(t *testing.T) {
	longtest.Only(t, "it writes four times the size of a real disk")
	const size, messages = 64 << 10, 6400
	onSmallDisk(t, 100, func(t *testing.T, s *system, _ string) {
		b := s.broker(1)
		require.NoError(t, b.AddBridge(ring{}))
		require.Equal(t, messages, s.offer("t", messages, size), "no publisher is refused")
		require.Greater(t, b.Bridges()[0].QueuedBytes, 30<<20)
	})
}

func TestRestartOnADiskThatAnotherProgramHasFilled(t *testing.T) {
	const size = 64 << 10
	onSmallDisk(t, 100, func(t *testing.T, s *system, dir string) {
		s.leave("backend", "t")
		require.Equal(t, 160, s.offer("t", 160, size))
		other := 50 << 20
		if s.cluster != nil {
			other = 75 << 20
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, "other"), make([]byte, other), 0o600))
		time.Sleep(3 * time.Second)
		s.restartAll()
		require.Equal(t, 20, s.offer("t", 20, size))
		c := s.connect(0, "backend")
		require.True(t, c.Ack.SessionPresent)
		require.Equal(t, 180, c.Count(time.Second))
	})
}

func TestStatusNamesADiskThatIsNearlyFull(t *testing.T) {
	onSmallDisk(t, 100, func(t *testing.T, s *system, dir string) {
		status := func() (shoal.Disk, string) {
			st, err := s.broker(0).ClusterStatus(t.Context())
			require.NoError(t, err)
			return st.Nodes[len(st.Nodes)-1].Disk, strings.Join(st.Problems, "\n")
		}
		before, problems := status()
		require.NotContains(t, problems, "free on its disk")
		require.Greater(t, before.FreeBytes, before.TotalBytes/2)
		require.LessOrEqual(t, before.TotalBytes, uint64(200<<20))

		other := make([]byte, before.FreeBytes-before.TotalBytes/25)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "other"), other, 0o600))
		after, problems := status()
		require.Less(t, after.FreeBytes, after.TotalBytes/20)
		require.Contains(t, problems, "free on its disk")
	})
}

package clustertest_test

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// Whether a node serves before the level rises depends on timing, so one start proves little.
func TestNewClusterServesAtTheNewestLevel(t *testing.T) {
	for range 30 {
		bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
			for i := range c.Nodes() {
				require.Equal(t, format.OwnLevels().Newest, c.Node(i).Cluster().FormatLevel())
			}
		})
	}
}

// startOldCluster starts three nodes that support no level which this release supports.
func startOldCluster(t *testing.T) *clustertest.Cluster {
	c := clustertest.New(t, 3, clustertest.WithDisk(),
		clustertest.WithLevels(func(int) (int, int) { return 1, release.OldestLevel - 1 }))
	away := mqtt.Connect(t, c, 1, "away", mqtt.Expiry(600))
	away.Subscribe(1, "t")
	away.Disconnect()
	require.Equal(t, packets.Success, mqtt.Connect(t, c, 1, "pub", mqtt.Clean).Publish(1, "t", "old"))
	return c
}

func upgrade(c *clustertest.Cluster, node int) {
	c.Upgrade(node, format.OwnLevels().Oldest, format.OwnLevels().Newest)
	c.StartAgain(node)
}

const remedy = "stop all nodes and start them with this release, or first upgrade all of them to " +
	release.Previous

// The upgraded node must not lead the others, because it would raise the level beyond theirs.
func TestOldClusterIsLeftAloneByAnUpgradedNode(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for name, choose := range map[string]func(*clustertest.Cluster) int{
		"a new node": (*clustertest.Cluster).AddStopped,
		"a member": func(c *clustertest.Cluster) int {
			c.Stop(0)
			return 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startOldCluster(t)
				node := choose(c)
				upgrade(c, node)
				for range 5 { // each time, the others need a new leader
					time.Sleep(5 * time.Second)
					c.Stop(2)
					time.Sleep(5 * time.Second)
					c.Restart(2)
				}
				require.False(t, c.Node(node).Status().Serving)
				require.Contains(t, c.Node(node).Status().Reason, remedy)
				require.Equal(t, release.OldestLevel-1, c.Node(1).Status().Level)
				require.Equal(t, "old", string(mqtt.Connect(t, c, 2, "away", mqtt.Expiry(600)).Receive().Payload))
			})
		})
	}
}

func TestOldClusterIsUpgradedAfterACompleteStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startOldCluster(t)
		for node := range 3 {
			c.Kill(node)
		}
		upgrade(c, 0)
		upgrade(c, 2)
		c.AwaitServing(0)
		require.Equal(t, release.OldestLevel, c.Node(0).Status().Level, "a node is away")
		require.Equal(t, "old", string(mqtt.Connect(t, c, 0, "away", mqtt.Expiry(600)).Receive().Payload))

		c.StartAgain(1) // with the old release
		time.Sleep(10 * time.Second)
		require.False(t, c.Node(1).Status().Serving)
		status, err := c.Node(0).Broker().ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Contains(t, strings.Join(status.Problems, "\n"), "c02")
		require.Contains(t, strings.Join(status.Problems, "\n"), remedy)

		c.Stop(1)
		upgrade(c, 1)
		c.AwaitServing(1)
		time.Sleep(time.Second)
		require.Equal(t, release.FormatLevel, c.Node(1).Status().Level)
	})
}

// The nodes of the previous release can restore a backup that was taken during a rolling upgrade.
func TestBackupHasTheLevelOfItsCluster(t *testing.T) {
	for _, newest := range []int{release.OldestLevel, release.FormatLevel} {
		bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
			var file bytes.Buffer
			_, err := c.Node(1).Broker().Backup(t.Context(), &file, shoal.BackupOptions{})
			require.NoError(t, err)
			const levelAt = len("shoal backup\n") + 5 // behind the length and the kind of the first record
			require.EqualValues(t, newest, file.Bytes()[levelAt])
		}, clustertest.WithLevels(func(node int) (int, int) {
			return release.OldestLevel, min(newest+node, release.FormatLevel)
		}))
	}
}

// The nodes of the previous release could not read the messages of such a backup.
func TestBackupOfTheNewestLevelIsRefusedDuringAnUpgrade(t *testing.T) {
	if release.OldestLevel == release.FormatLevel {
		t.Skip("the previous release has the same format level")
	}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		single, err := shoal.New(shoal.WithAnonymous())
		require.NoError(t, err)
		require.NoError(t, single.Start(t.Context()))
		var file bytes.Buffer
		_, err = single.Backup(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		require.NoError(t, single.Shutdown(t.Context()))
		_, err = c.Node(1).Broker().Restore(t.Context(), &file, shoal.BackupOptions{KeepSessions: true})
		require.ErrorContains(t, err, "upgrade all nodes first")
	}, clustertest.WithLevels(func(node int) (int, int) {
		return release.OldestLevel, min(release.OldestLevel+node, release.FormatLevel)
	}))
}

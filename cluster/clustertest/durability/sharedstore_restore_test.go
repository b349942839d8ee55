//go:build integration

package durability_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/shards"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

const (
	behindLog   = "the store is older than the replicated log"
	lossWarning = "the store has lost data"
)

func warningsOf(t *testing.T, c *clustertest.Cluster) string {
	t.Helper()
	status, err := c.Node(0).Broker().ClusterStatus(t.Context())
	require.NoError(t, err)
	return strings.Join(status.Warnings, "\n")
}

func eachNode(c *clustertest.Cluster, do ...func(node int)) {
	for _, step := range do {
		for node := range c.Nodes() {
			step(node)
		}
	}
}

// withData runs a test on named nodes with disks, which have acknowledged the payload "wanted".
func withData(t *testing.T, s *clustertest.SharedStorage, test func(*testing.T, *clustertest.Cluster)) {
	t.Helper()
	c := clustertest.New(t, 3, clustertest.WithSharedStorage(s), clustertest.WithDisk())
	leaveSession(t, c)
	acknowledge(t, c, 1, "wanted")
	test(t, c)
}

// deleteWanted deletes all that withData has left, and leaves another session.
func deleteWanted(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	b := c.Node(2).Broker()
	require.NoError(t, b.DeleteSession(t.Context(), "sub"))
	require.NoError(t, b.Table("users").Delete(t.Context(), "wanted", shoal.AnyVersion))
	later := mqtt.Connect(t, c, 2, "later", mqtt.Expiry(3600))
	require.False(t, later.PublishRetained(1, "r", "").IsError())
	later.Disconnect()
}

// requireWaiting starts all nodes, and requires that they keep saying why they do not serve.
func requireWaiting(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	eachNode(c, c.StartAgain)
	time.Sleep(20 * time.Second)
	eachNode(c, func(node int) {
		err := readyWithin(c, node, time.Second)
		require.ErrorContains(t, err, behindLog)
		require.ErrorContains(t, err, "empty their")
		require.ErrorContains(t, err, "keep-log")
	})
}

// An operator puts an older copy of the store in place, and forgets to empty the directories.
func TestNodesLeaveAnOlderCopyAlone(t *testing.T) {
	stop := func(c *clustertest.Cluster) { eachNode(c, c.Stop) }
	type scenario struct {
		shards       int
		between, end func(*clustertest.Cluster) // follow the copy, and the deletion
	}
	nothing := func(*clustertest.Cluster) {}
	for name, test := range longtest.Cases(t, map[string]scenario{
		"stopped at once": {0, nothing, stop},
		"with shards":     {3, nothing, stop},
		"killed": {0, nothing, func(c *clustertest.Cluster) {
			time.Sleep(12 * time.Second)
			eachNode(c, c.Kill)
		}},
		"copy of the cluster before": {0, func(c *clustertest.Cluster) {
			eachNode(c, c.Stop, c.Wipe, c.StartAgain, c.AwaitServing)
		}, stop},
	}, "stopped at once", "killed") {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := clustertest.NewSharedStorage()
				if test.shards > 0 {
					shards.Split(t, s, test.shards)
				}
				withData(t, s, func(t *testing.T, c *clustertest.Cluster) {
					restore := s.Backup()
					test.between(c)
					deleteWanted(t, c)
					test.end(c)
					restore()
					requireWaiting(t, c)
					eachNode(c, c.Stop, c.Wipe, c.StartAgain, c.AwaitServing)
					requireAcknowledged(t, c, 0, "wanted")
				})
			})
		})
	}
}

// The nodes that wait go on with their log when the operator says so, or when the right data is back.
func TestNodesGoOnWithTheirLog(t *testing.T) {
	for _, keepsCopy := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := clustertest.NewSharedStorage()
			withData(t, s, func(t *testing.T, c *clustertest.Cluster) {
				restoreOlder := s.Backup()
				deleteWanted(t, c)
				eachNode(c, c.Stop)
				restoreNewest := s.Backup()
				restoreOlder()
				requireWaiting(t, c)
				if keepsCopy {
					op := shoal.Op{Space: "cluster", Key: []byte("keep-log"), Value: []byte("yes")}
					require.NoError(t, s.Storage("operator").Commit(t.Context(), []shoal.Op{op}))
				} else {
					restoreNewest()
				}
				eachNode(c, c.AwaitServing)
				// As after any outage of the store, a session is refused until the next try to read it.
				time.Sleep(2 * kv.RetryInterval)
				require.Equal(t, keepsCopy, strings.Contains(warningsOf(t, c), lossWarning))
				require.False(t, mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(3600)).Ack.SessionPresent)
				require.Equal(t, !keepsCopy, mqtt.Connect(t, c, 0, "later", mqtt.Expiry(3600)).Ack.SessionPresent)

				// The operator's word holds only once.
				restore := s.Backup()
				eachNode(c, c.Stop)
				restore()
				requireWaiting(t, c)
			})
		})
	}
}

// Nodes need no operator if the store has nothing to delete, has kept what it confirmed, or has lost
// only its last second in a crash of everything.
func TestNodesStartOnAStoreThatNobodyHasRestored(t *testing.T) {
	type history func(*testing.T, *clustertest.Cluster, *clustertest.SharedStorage)
	for name, before := range map[string]history{
		"empty": func(_ *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
			eachNode(c, c.Stop)
			s.Empty()
		},
		"away at the stop": func(_ *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
			s.Fail(errors.New("down"))
			time.Sleep(12 * time.Second)
			eachNode(c, c.Kill)
			s.Fail(nil)
		},
		"power cut": func(_ *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
			for range 6 { // at each phase of the marks
				time.Sleep(1100 * time.Millisecond)
				restore := s.Backup()
				time.Sleep(2 * time.Second)
				eachNode(c, c.Kill)
				restore()
				eachNode(c, c.StartAgain, c.AwaitServing)
				time.Sleep(5 * time.Second)
			}
			eachNode(c, c.Kill)
		},
		"mended by running nodes": func(_ *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
			restore := s.Backup()
			c.Stop(0)
			restore()
			c.Restart(0)
			eachNode(c, c.Kill)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "power cut" {
				longtest.Only(t, "six restarts")
			}
			synctest.Test(t, func(t *testing.T) {
				s := clustertest.NewSharedStorage()
				withData(t, s, func(t *testing.T, c *clustertest.Cluster) {
					time.Sleep(6 * time.Second)
					before(t, c, s)
					eachNode(c, c.StartAgain, c.AwaitServing)
					require.Equal(t, name == "empty", strings.Contains(warningsOf(t, c), lossWarning))
					_, err := c.Node(0).Broker().Table("users").Get(t.Context(), "wanted")
					require.NoError(t, err)
				})
			})
		})
	}
}

// In a planned failover of Sentinel, the old primary confirms writes for a moment after its replica
// has taken over. The nodes still have these in memory.
func TestStatusWarnsOnlyOfALossThatMayLast(t *testing.T) {
	for lag, warns := range map[time.Duration]bool{2 * time.Second: false, 4 * time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			s := clustertest.NewSharedStorage()
			c := clustertest.New(t, 3, clustertest.WithSharedStorage(s))
			leaveSession(t, c)
			time.Sleep(2 * time.Second)
			join := s.Split("c01", "c02", "c03")
			acknowledge(t, c, 1, "m")
			time.Sleep(lag - 100*time.Millisecond)
			join()
			time.Sleep(3 * time.Second)
			require.Equal(t, warns, strings.Contains(warningsOf(t, c), lossWarning), lag)
			restartAll(c)
			requireAcknowledged(t, c, 0, "m")
		})
	}
}

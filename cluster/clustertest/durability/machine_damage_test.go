//go:build integration

package durability_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// logOf returns the only file with the replicated log of a node that is down, and its contents.
func logOf(t *testing.T, c *clustertest.Cluster, node int) (path string, data []byte) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(c.Dir(node), "raft", "log", "*.log"))
	require.NoError(t, err)
	require.Len(t, files, 1)
	data, err = os.ReadFile(files[0])
	require.NoError(t, err)
	return files[0], data
}

// Only two nodes have a message. Both crash, and one of them loses the end of its log. That node
// must not form a majority with the third one while the intact node restarts.
func TestNodeWithAShortenedLogWaitsForTheOthers(t *testing.T) {
	cut := func(data []byte, at int) []byte { return data[:at+3] }
	zeros := func(data []byte, at int) []byte { clear(data[at:]); return data }
	for name, tt := range longtest.SomeOf(t, 1, map[string]struct {
		damage   func(data []byte, at int) []byte
		restarts int
	}{
		"the file is cut":        {damage: cut},
		"the file ends in zeros": {damage: zeros},
		"the node starts twice":  {damage: cut, restarts: 1},
	}) {
		t.Run(name, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				time.Sleep(time.Second) // all nodes vote
				intact := leaderSeenBy(t, c, 0)
				damaged, behind := (intact+1)%3, (intact+2)%3
				c.Kill(behind)
				_, common := logOf(t, c, behind)
				time.Sleep(3 * time.Second) // the node is evicted
				pub := mqtt.Connect(t, c, intact, "pub", mqtt.Clean)
				require.False(t, pub.PublishRetained(1, "t", "kept").IsError())
				c.Kill(intact)
				c.Kill(damaged)
				path, data := logOf(t, c, damaged)
				require.NoError(t, os.WriteFile(path, tt.damage(data, len(common)), 0o600))

				c.StartAgain(damaged)
				for range tt.restarts {
					c.Kill(damaged)
					c.StartAgain(damaged)
				}
				c.StartAgain(behind)
				time.Sleep(5 * time.Second)
				c.Restart(intact)
				c.AwaitServing(damaged)
				sub := mqtt.Connect(t, c, damaged, "sub", mqtt.Clean)
				sub.Subscribe(1, "t")
				require.Equal(t, "kept", string(sub.Receive().Payload))
			}, clustertest.WithDisk())
		})
	}
}

// One of two nodes crashes, and its data is damaged. The cluster has no majority until the operator
// does what the file REBUILD says. No data is lost.
func TestOperatorRebuildsOneOfTwoNodes(t *testing.T) {
	bubble.Of(t, 2, func(t *testing.T, c *clustertest.Cluster) {
		time.Sleep(time.Second) // both nodes vote
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		require.False(t, pub.PublishRetained(1, "t", "kept").IsError())
		c.Kill(1)
		path, data := logOf(t, c, 1)
		data[20] ^= 1
		require.NoError(t, os.WriteFile(path, data, 0o600))
		time.Sleep(3 * time.Second)
		c.StartAgain(1)
		time.Sleep(30 * time.Second)
		require.False(t, c.Node(0).Status().Serving)
		require.Contains(t, c.Node(1).Status().Reason, "REBUILD")

		c.Stop(1)
		require.NoError(t, os.Remove(filepath.Join(c.Dir(1), "raft", "REBUILD")))
		c.Restart(1)
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		require.Equal(t, "kept", string(sub.Receive().Payload))
	}, clustertest.WithDisk())
}

//go:build integration

package durability_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// damages are the ways to damage the Dir of a node that is down.
func damages() map[string]func(t *testing.T, dir string) {
	return map[string]func(t *testing.T, dir string){
		"an entry of the log": func(t *testing.T, dir string) {
			segments, err := filepath.Glob(filepath.Join(dir, "log", "*.log"))
			require.NoError(t, err)
			b, err := os.ReadFile(segments[0])
			require.NoError(t, err)
			b[40] ^= 4
			require.NoError(t, os.WriteFile(segments[0], b, 0o600))
		},
		"no votes": func(t *testing.T, dir string) {
			require.NoError(t, os.Remove(filepath.Join(dir, "votes")))
		},
		"no log": func(t *testing.T, dir string) {
			require.NoError(t, os.RemoveAll(filepath.Join(dir, "log")))
		},
		"empty votes": func(t *testing.T, dir string) {
			require.NoError(t, os.Truncate(filepath.Join(dir, "votes"), 0))
		},
	}
}

// A node with damaged data copies everything from the other nodes, and then votes again.
func TestDamagedNodeIsRebuilt(t *testing.T) {
	for what, damage := range longtest.SomeOf(t, 2, damages()) {
		t.Run(what, func(t *testing.T) {
			dirs := make(map[int]string)
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
				sub.Subscribe(1, "t")
				sub.Disconnect()
				pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(1, "t", "before"))
				c.Stop(0)
				damage(t, dirs[0])
				require.Equal(t, packets.Success, pub.Publish(1, "t", "meanwhile"))
				c.Restart(0)
				eventually(t, time.Minute, "it is whole again", func() bool {
					_, err := os.Stat(filepath.Join(dirs[0], "REBUILD"))
					return os.IsNotExist(err)
				})
				require.DirExists(t, filepath.Join(dirs[0], "damaged"))
				decide(t, c, time.Minute, 0, 1, 2)
				c.Kill(1)
				serves(t, c, 0, 2)
				sub = mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
				require.True(t, sub.Ack.SessionPresent)
				require.Equal(t, "before", string(sub.Receive().Payload))
				require.Equal(t, "meanwhile", string(sub.Receive().Payload))
			}, clustertest.WithDisk(), clustertest.WithConfig(func(i int, c *cluster.Config) {
				dirs[i] = c.Dir
			}))
		})
	}
}

// One of two nodes is stopped and loses its vote until it returns. If its data is damaged in the
// meantime, it copies everything from the other one.
func TestDamagedNodeOfTwoIsRebuilt(t *testing.T) {
	for what, damage := range damages() {
		t.Run(what, func(t *testing.T) {
			dirs := make(map[int]string)
			bubble.Of(t, 2, func(t *testing.T, c *clustertest.Cluster) {
				c.Stop(1)
				decide(t, c, 10*time.Second, 0)
				damage(t, dirs[1])
				c.Restart(1)
				decide(t, c, time.Minute, 0, 1)
				eventually(t, time.Minute, "it is whole again", func() bool {
					_, err := os.Stat(filepath.Join(dirs[1], "REBUILD"))
					return os.IsNotExist(err)
				})
				serves(t, c, 0, 1)
			}, clustertest.WithDisk(), clustertest.WithConfig(func(i int, c *cluster.Config) {
				dirs[i] = c.Dir
			}))
		})
	}
}

// A node with damaged data may have forgotten its votes. If there is no majority without it, it
// does not vote.
func TestDamagedNodeDoesNotVote(t *testing.T) {
	for what, damage := range longtest.SomeOf(t, 1, damages()) {
		t.Run(what, func(t *testing.T) {
			dirs := make(map[int]string)
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
				sub.Subscribe(1, "t")
				sub.Disconnect()
				c.Kill(2) // it does not get what is sent now
				require.Equal(t, packets.Success, mqtt.Connect(t, c, 1, "pub", mqtt.Clean).Publish(1, "t", "known to two"))
				c.Stop(0)
				c.Kill(1)
				damage(t, dirs[0])
				c.StartAgain(0)
				c.StartAgain(2)
				time.Sleep(longtest.Or(t, 40*time.Second, 2*time.Minute))
				require.False(t, c.Node(0).Status().Serving)
				require.False(t, c.Node(2).Status().Serving)
				c.Restart(1)
				c.AwaitServing(0)
				c.AwaitServing(2)
				sub = mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(600))
				require.True(t, sub.Ack.SessionPresent)
				require.Equal(t, "known to two", string(sub.Receive().Payload))
			}, clustertest.WithDisk(), clustertest.WithConfig(func(i int, c *cluster.Config) {
				dirs[i] = c.Dir
			}))
		})
	}
}

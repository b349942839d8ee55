//go:build integration

package durability_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
)

// Only two nodes have a message. One of them restarts without its log, and the other is cut off for
// most of a minute. The restarted node must not elect the third node in this time.
func TestNodeWithoutALogWaitsForAVoterThatIsCutOff(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		time.Sleep(time.Second) // all nodes vote
		forgets := leaderSeenBy(t, c, 0)
		intact, behind := (forgets+1)%3, (forgets+2)%3
		c.Partition([]int{behind}, []int{forgets, intact})
		time.Sleep(3 * time.Second) // the node is evicted
		pub := mqtt.Connect(t, c, intact, "pub", mqtt.Clean)
		require.False(t, pub.PublishRetained(1, "t", "kept").IsError())
		c.Kill(forgets)
		c.Heal()
		c.Partition([]int{intact}, []int{forgets, behind})
		c.StartAgain(forgets)
		time.Sleep(50 * time.Second)
		c.Heal()
		c.AwaitServing(behind)
		sub := mqtt.Connect(t, c, behind, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		require.Equal(t, "kept", string(sub.Receive().Payload))
	})
}

// Two of three nodes without disks crash. If both return, the cluster serves again after ten
// seconds. If one stays away, the other two go on without it after a minute.
func TestNodeWithoutALogVotesInTheEnd(t *testing.T) {
	for back, within := range map[int]time.Duration{2: 15 * time.Second, 1: 65 * time.Second} {
		t.Run(fmt.Sprint(back, " return"), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				time.Sleep(time.Second) // all nodes vote
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				require.False(t, pub.PublishRetained(1, "t", "kept").IsError())
				c.Kill(1)
				c.Kill(2)
				time.Sleep(3 * time.Second) // node 0 is no leader any more
				for i := range back {
					c.StartAgain(1 + i)
				}
				time.Sleep(within - 10*time.Second)
				require.False(t, c.Node(1).Status().Serving)
				time.Sleep(10 * time.Second)
				require.True(t, c.Node(1).Status().Serving)
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
				sub.Subscribe(1, "t")
				require.Equal(t, "kept", string(sub.Receive().Payload))
			})
		})
	}
}

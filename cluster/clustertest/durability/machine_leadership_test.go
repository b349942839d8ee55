//go:build integration

package durability_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// stall stops the disks of nodes, and lets the leader write an entry that these nodes then lack.
func stall(t *testing.T, c *clustertest.Cluster, leader int, nodes ...int) {
	t.Helper()
	pub := mqtt.Connect(t, c, leader, "pub", mqtt.Clean)
	for _, node := range nodes {
		c.SlowDisk(node, time.Hour)
	}
	pub.Send(&packets.Publish{TopicName: "t", Payload: []byte("ahead"), Retain: true})
	time.Sleep(10 * time.Millisecond)
}

// The leader tries several times to transfer the leadership to a node whose disk does not respond,
// and then loses its majority. When it is elected again, it can write to the log, and no goroutine
// of raft remains at the end.
func TestLeaderServesAgainAfterTransfersToAStalledNode(t *testing.T) {
	bubble.Of(t, 2, func(t *testing.T, c *clustertest.Cluster) {
		leader := leaderSeenBy(t, c, 0)
		stalled := 1 - leader
		stall(t, c, leader, stalled)
		var calls sync.WaitGroup
		for i := range 20 { // some overlap
			calls.Go(func() {
				time.Sleep(time.Duration(i) * 100 * time.Millisecond)
				assert.Error(t, c.Node(leader).Cluster().Yield(t.Context()))
			})
		}
		calls.Wait()

		c.Partition([]int{leader}, []int{stalled})
		time.Sleep(20 * time.Second)
		c.SlowDisk(stalled, 0)
		c.Heal()
		c.AwaitServing(leader)
		c.AwaitServing(stalled)
		require.NoError(t, c.Node(stalled).Cluster().Yield(t.Context())) // if it was elected
		time.Sleep(10 * time.Second)
		require.Equal(t, leader, leaderSeenBy(t, c, leader))
		require.True(t, c.Node(leader).Status().Serving)
		mqtt.Connect(t, c, stalled, "sub", mqtt.Clean).Subscribe(1, "t")
		require.NoError(t, c.Node(leader).Cluster().Yield(t.Context()),
			"in a new term, the same node is asked again")
	}, clustertest.WithDisk())
}

// If the first successor does not take over in time, the next attempt goes to the other one.
func TestSecondTransferGoesToAnotherNode(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		leader := leaderSeenBy(t, c, 0)
		followers := []int{(leader + 1) % 3, (leader + 2) % 3}
		stall(t, c, leader, followers...)
		for _, asksOne := range []bool{true, true, false} {
			began := time.Now()
			require.Error(t, c.Node(leader).Cluster().Yield(t.Context()))
			require.Equal(t, asksOne, time.Since(began) >= cluster.DefaultElectionTimeout)
			time.Sleep(time.Millisecond) // raft answers before it accepts the next transfer
		}
		for _, node := range followers {
			c.SlowDisk(node, 0)
		}
	}, clustertest.WithDisk())
}

// A leader that is stopped hands over also if the disks are slow, and has an entry that the others
// still store. SlowDisk delays a write and its sync, so storing takes twice the delay.
func TestLeaderWithSlowDisksHandsOver(t *testing.T) {
	for _, tt := range []struct {
		delay, pause time.Duration // the longest time for which the other nodes may not serve
		keepsClients bool
	}{{250 * time.Millisecond, 3 * time.Second, true}, {500 * time.Millisecond, 8 * time.Second, false}} {
		t.Run(tt.delay.String(), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				time.Sleep(time.Second) // all nodes vote
				leader := leaderSeenBy(t, c, 0)
				a, b := (leader+1)%3, (leader+2)%3
				sub := mqtt.Connect(t, c, a, "sub", mqtt.Expiry(600))
				sub.Subscribe(1, "t")
				pub := mqtt.Connect(t, c, b, "pub", mqtt.Clean)
				slowDisks(c, tt.delay)
				defer slowDisks(c, 0)
				for range 5 {
					pub.Publish(1, "t", "before")
					sub.Receive()
				}
				pub.Send(&packets.Publish{TopicName: "r", Payload: []byte("ahead"), Retain: true})
				time.Sleep(tt.delay)

				var stopping sync.WaitGroup
				stopping.Go(func() { c.Stop(leader) })
				const step = 100 * time.Millisecond
				var pause time.Duration
				for range 30 * time.Second / step {
					time.Sleep(step)
					if !c.Node(a).Status().Serving || !c.Node(b).Status().Serving {
						pause += step
					}
				}
				stopping.Wait()
				require.LessOrEqual(t, pause, tt.pause)
				if tt.keepsClients {
					pub.Publish(1, "t", "after")
					sub.ExpectPublish("t", "after")
				}
			}, clustertest.WithDisk())
		})
	}
}

package clustertest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// These tests check faults of other clustered brokers; see docs/contributing.md.

// Messages also reach the second node that has subscribers for a filter.
func TestMessagesReachAllNodesWithSubscribers(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		a, b := mqtt.Connect(t, c, 0, "a", mqtt.Clean), mqtt.Connect(t, c, 1, "b", mqtt.Clean)
		a.Subscribe(1, "t")
		b.Subscribe(1, "t")
		for i := range 3 {
			mqtt.Connect(t, c, i, fmt.Sprint("pub", i), mqtt.Clean).Publish(1, "t", fmt.Sprint(i))
			require.Equal(t, fmt.Sprint(i), string(a.Receive().Payload))
			require.Equal(t, fmt.Sprint(i), string(b.Receive().Payload))
		}
		// And the second stays when the first goes.
		require.Equal(t, packets.Success, a.Unsubscribe("t")[0])
		mqtt.Connect(t, c, 0, "last", mqtt.Clean).Publish(1, "t", "x")
		require.Equal(t, "x", string(b.Receive().Payload))
	})
}

// After a start from a snapshot, a node has all routes, retained messages and owners.
func TestStartFromASnapshot(t *testing.T) {
	for _, disk := range []bool{true, false} {
		t.Run(fmt.Sprint("disk ", disk), func(t *testing.T) {
			opts := []clustertest.Option{clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
				cfg.SnapshotEntries = 8
			})}
			if disk {
				opts = append(opts, clustertest.WithDisk())
			}
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
				for i := range 60 { // one entry each, so that several snapshots are taken
					sub.Subscribe(1, fmt.Sprint("t/", i))
				}
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				pub.PublishRetained(1, "r", "kept")
				c.Kill(2)
				for i := range 30 {
					sub.Subscribe(1, fmt.Sprint("u/", i))
				}
				c.Restart(2)
				again := mqtt.Connect(t, c, 2, "again", mqtt.Clean)
				for _, topic := range []string{"t/0", "t/59", "u/0", "u/29"} {
					require.Equal(t, packets.Success, again.Publish(1, topic, "x"))
					require.Equal(t, topic, sub.Receive().TopicName)
				}
				again.Subscribe(1, "r")
				require.Equal(t, "kept", string(again.Receive().Payload))
				mqtt.Connect(t, c, 2, "sub", mqtt.Clean)
				require.Equal(t, packets.SessionTakenOver, sub.AwaitEnd().ReasonCode)
			}, opts...)
		})
	}
}

// A restart of one node, or of all nodes, needs no manual recovery.
func TestRestartsNeedNoManualRecovery(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		mqtt.Connect(t, c, 0, "pub", mqtt.Clean).PublishRetained(1, "r", "kept")
		for range 2 {
			for i := range 3 {
				c.Kill(i)
			}
			for i := range 3 {
				c.StartAgain(2 - i)
			}
			for i := range 3 {
				c.AwaitServing(i)
			}
		}
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
		sub.Subscribe(1, "#")
		require.Equal(t, "kept", string(sub.Receive().Payload))
		mqtt.Connect(t, c, 2, "pub", mqtt.Clean).Publish(1, "t", "x")
		require.Equal(t, "x", string(sub.Receive().Payload))
	}, clustertest.WithDisk())
}

// The routes of a failed or removed node are deleted, and those of the others are kept.
func TestRoutesOfFailedNodesAreDeleted(t *testing.T) {
	for _, how := range []string{"kill", "stop"} {
		t.Run(how, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				gone := mqtt.Connect(t, c, 2, "gone", mqtt.Clean)
				stays := mqtt.Connect(t, c, 1, "stays", mqtt.Clean)
				gone.Subscribe(1, "gone")
				gone.Subscribe(1, "both")
				stays.Subscribe(1, "both")
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(1, "gone", "x"))
				if how == "kill" {
					c.Kill(2)
				} else {
					c.Stop(2)
				}
				began := time.Now()
				require.Equal(t, packets.Success, pub.Publish(1, "both", "y"))
				require.Less(t, time.Since(began), 3*time.Second,
					"publishing waited for the failed node")
				require.Equal(t, "y", string(stays.Receive().Payload))
				require.Equal(t, packets.NoMatchingSubscribers,
					mqtt.AwaitCode(pub, "gone", packets.NoMatchingSubscribers))
				require.Less(t, time.Since(began), 4*time.Second)
			})
		})
	}
}

func (nameAuthorizer) Authenticate(_ context.Context,
	c *shoal.Credentials,
) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName, Data: c.Version}, nil
}

func (nameAuthorizer) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionPublish && !strings.HasPrefix(r.Topic, r.Principal.Name+"/") {
		return errors.New("not below your name")
	}
	return nil
}

// A node can join through any member, whichever node is the leader. A failed probe does not
// remove a node.
func TestJoinThroughAnyNode(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Kill(0) // c03 knows c02 alone; it leads or not
		c.Restart(0)
		c.Partition([]int{0}, []int{1, 2})
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		c.Heal()
		for i := range 3 {
			c.AwaitServing(i)
		}
		time.Sleep(time.Second) // the last to join is known to the others a little later
		for i := range 3 {
			require.Len(t, c.Node(i).Status().Nodes, 3)
		}
	}, clustertest.WithDisk(), clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		if i > 0 {
			cfg.Join = []string{fmt.Sprintf("c%02d:7946", 3-i)}
		} else {
			cfg.Join = []string{"c02:7946"}
		}
	}))
}

// A SUBSCRIBE that arrives while there is no leader is answered when there is one, or refused.
// It is never acknowledged and then lost.
func TestSubscribeWithoutLeader(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		leader := 0
		for i := range 3 {
			if c.Node(i).Name == c.Node(0).Status().Leader {
				leader = i
			}
		}
		at, from := (leader+1)%3, (leader+2)%3
		sub := mqtt.Connect(t, c, at, "sub", mqtt.Clean)
		pub := mqtt.Connect(t, c, from, "pub", mqtt.Clean)
		c.Kill(leader)
		sub.Subscribe(1, "t")
		require.Equal(t, packets.Success, pub.Publish(1, "t", "x"))
		require.Equal(t, "x", string(sub.Receive().Payload))
	})
}

// Routes can be looked up and changed concurrently.
func TestRoutesCanBeLookedUpDuringChanges(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		steady := mqtt.Connect(t, c, 1, "steady", mqtt.Clean)
		steady.Subscribe(0, "t/1")
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() {
				cl := mqtt.Connect(t, c, i, fmt.Sprint("c", i), mqtt.Clean)
				for range 100 {
					cl.Subscribe(0, "t/+")
					require.Equal(t, packets.Success, cl.Unsubscribe("t/+")[0])
				}
			})
		}
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		for range 300 {
			pub.Publish(1, "t/1", "x")
		}
		wg.Wait()
		for range 300 {
			require.Equal(t, "x", string(steady.Receive().Payload))
		}
		steady.ExpectNoMessage(time.Second)
	})
}

// A node can stop although it has lost all others.
func TestStopWithoutLeader(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		mqtt.Connect(t, c, 2, "x", mqtt.Expiry(600))
		c.Kill(0)
		c.Kill(1)
		time.Sleep(10 * time.Second)
		began := time.Now()
		ctx := t.Context()
		// Whether it can leave the cluster properly is not tested here.
		_ = c.Node(2).Broker().Shutdown(ctx)
		require.Less(t, time.Since(began), 15*time.Second)
		require.NoError(t, ctx.Err())
	})
}

// Sessions exist after a restart, and messages for disconnected clients are queued.
func TestSessionsExistAfterRestart(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 2, "x", mqtt.Expiry(600))
		sub.Subscribe(1, "q")
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		pub.Publish(1, "q", "before")
		sub.NextPublish() // not acknowledged
		sub.Close()
		c.Kill(2)
		c.Restart(2)
		require.Equal(t, packets.Success, mqtt.AwaitCode(pub, "q", packets.Success))
		sub = mqtt.Connect(t, c, 2, "x", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		m := sub.Receive()
		require.Equal(t, "before", string(m.Payload))
		require.True(t, m.Dup)
		require.Equal(t, "x", string(sub.Receive().Payload))
		// The session can also move afterwards.
		sub.Disconnect()
		pub.Publish(1, "q", "after")
		sub = mqtt.Connect(t, c, 0, "x", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		require.Equal(t, "after", string(sub.Receive().Payload))
	}, clustertest.WithDisk())
}

// Links work after they were idle for long, transfer large messages, and lose nothing when a
// node stops.
func TestIdleLinksWorkAndLoseNothing(t *testing.T) {
	longtest.Only(t, "minutes of virtual time")
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		sub.Subscribe(2, "t")
		time.Sleep(3 * time.Minute) // many times what a link is silent for before it is tried
		require.Equal(t, packets.Success, pub.Publish(1, "t", "after a pause"))
		require.Equal(t, "after a pause", string(sub.Receive().Payload))
		large := bytes.Repeat([]byte("0123456789abcdef"), 1<<20/16*9) // 9 MiB
		for i, size := range []int{900, 1500, 65536, 5 << 20, 900, 1500, 65536, len(large)} {
			qos := packets.QoS(i % 3)
			require.Equal(t, packets.Success, pub.Publish(qos, "t", string(large[:size])))
			require.True(t, bytes.Equal(large[:size], sub.Receive().Payload), "%d bytes, QoS %d",
				size, qos)
		}
		for _, p := range mqtt.Numbered(100) {
			pub.Publish(1, "t", p)
		}
		go c.Stop(0)
		for _, p := range mqtt.Numbered(100) {
			require.Equal(t, p, string(sub.Receive().Payload))
		}
		synctest.Wait()
	})
}

// Any number of subscriptions can be made at once.
func TestManySubscriptionsAtOnce(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		const packetsAtOnce, filters = 50, 40
		go func() {
			for i := range packetsAtOnce {
				p := &packets.Subscribe{PacketID: uint16(i + 1)}
				for j := range filters {
					p.Subscriptions = append(p.Subscriptions,
						packets.Subscription{TopicFilter: fmt.Sprintf("b/%d/%d", i, j), QoS: 1})
				}
				sub.Send(p)
			}
		}()
		for i := range packetsAtOnce {
			ack := mqtttest.Expect[*packets.SubAck](sub)
			require.Equal(t, uint16(i+1), ack.PacketID)
			for _, code := range ack.ReasonCodes {
				require.Equal(t, packets.GrantedQoS1, code)
			}
		}
		for node := range 3 {
			pub := mqtt.Connect(t, c, node, fmt.Sprint("pub", node), mqtt.Clean)
			for _, i := range []int{0, packetsAtOnce - 1} {
				topic := fmt.Sprintf("b/%d/%d", i, filters-1)
				require.Equal(t, packets.Success, pub.Publish(1, topic, "x"))
				require.Equal(t, topic, sub.Receive().TopicName)
			}
		}
	})
}

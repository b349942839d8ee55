//go:build integration

package durability_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// If the clock of a node is changed, or wrong from its start on, sessions, messages, retained
// messages and wills expire at the right time on every node. A node whose clock jumps forward soon
// has a new lease.
func TestClockIsSet(t *testing.T) {
	for name, set := range longtest.SomeOf(t, 1, map[string]func(t *testing.T, c *clustertest.Cluster, off time.Duration){
		"leader": func(t *testing.T, c *clustertest.Cluster, off time.Duration) {
			t.Helper()
			c.SetClock(leaderSeenBy(t, c, 0), off)
		},
		"follower": func(t *testing.T, c *clustertest.Cluster, off time.Duration) {
			t.Helper()
			c.SetClock((leaderSeenBy(t, c, 0)+1)%3, off)
		},
		// This node takes over the sessions of the leader, or becomes the leader.
		"restarted": func(t *testing.T, c *clustertest.Cluster, off time.Duration) {
			t.Helper()
			leader := leaderSeenBy(t, c, 0)
			wrong := (leader + 1) % 3
			c.Kill(wrong)
			c.SetClock(wrong, off)
			c.Restart(wrong)
			c.Kill(leader)
			time.Sleep(5 * time.Second)
			c.Restart(leader)
		},
		// The next leader has never served clients before.
		"two restarted": func(t *testing.T, c *clustertest.Cluster, off time.Duration) {
			t.Helper()
			for _, i := range []int{1, 2} {
				c.Kill(i)
				c.SetClock(i, off)
			}
			for _, i := range []int{1, 2} {
				c.StartAgain(i)
			}
			for i := range 3 {
				c.AwaitServing(i)
			}
		},
	}) {
		offsets := []time.Duration{time.Hour, -time.Hour}
		for _, off := range longtest.Or(t, offsets[:1], offsets) {
			t.Run(fmt.Sprint(name, off), func(t *testing.T) {
				bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
					ends(t, c, func() { set(t, c, off) })
				}, clustertest.WithDisk())
			})
		}
	}
}

// ends checks that everything expires in time while the clocks of the cluster are changed. The
// tolerance is a second.
func ends(t *testing.T, c *clustertest.Cluster, disturb func()) {
	t.Helper()
	const slack = 3
	began := time.Now()
	at := func(second int) {
		t.Helper()
		require.Less(t, time.Since(began), time.Duration(second)*time.Second)
		time.Sleep(time.Duration(second)*time.Second - time.Since(began))
	}
	each := func(what string) (ids []string) {
		for i := range 3 {
			ids = append(ids, fmt.Sprint(what, i))
		}
		return ids
	}
	for i := range 3 {
		for _, what := range []string{"in time", "late"} {
			queue := mqtt.Connect(t, c, i, each("queue " + what)[i], mqtt.Expiry(3600))
			queue.Subscribe(1, "t")
			queue.Disconnect()
			mqtt.Connect(t, c, i, each("session " + what)[i], mqtt.Expiry(150)).Disconnect()
		}
		mqtt.Connect(t, c, i, each("will")[i], mqtt.Expiry(3600),
			mqtt.Will("will", fmt.Sprint(i), 1, 90)).Close()
	}
	pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
	for _, p := range []*packets.Publish{
		{TopicName: "t", QoS: 1, PacketID: 1, Payload: []byte("ends")},
		{TopicName: "r", QoS: 1, PacketID: 2, Payload: []byte("retained"), Retain: true},
	} {
		p.Properties.MessageExpiryInterval = packets.Some(uint32(120))
		pub.Send(p)
		mqtttest.Expect[*packets.PubAck](pub)
	}
	require.Equal(t, packets.Success, pub.Publish(1, "t", "stays"))
	require.Less(t, time.Since(began), time.Second)
	at(20)
	disturb()
	time.Sleep(400 * time.Millisecond) // two renewals
	for i := range 3 {
		require.True(t, c.Node(i).Status().Serving, i)
	}

	watch := mqtt.Connect(t, c, 0, "watch", mqtt.Clean)
	watch.Subscribe(1, "will")
	at(90 - slack)
	watch.ExpectNoMessage(time.Millisecond)
	at(90 + slack)
	for range 3 {
		require.Equal(t, "will", watch.Receive().TopicName)
	}
	watch.ExpectNoMessage(time.Second)

	retained := func(node int) *packets.Publish {
		cl := mqtt.Connect(t, c, node, "", mqtt.Clean)
		defer cl.Close()
		cl.Subscribe(1, "r")
		if early := cl.Stashed(); len(early) > 0 {
			return early[0]
		}
		if p, err := cl.Read(time.Second); err == nil {
			return p.(*packets.Publish)
		}
		return nil
	}
	at(120 - 10)
	for i, id := range each("queue in time") {
		m := mqtt.Connect(t, c, (i+1)%3, id, mqtt.Expiry(3600)).Receive()
		require.Equal(t, "ends", string(m.Payload))
		require.InDelta(t, 10, m.Properties.MessageExpiryInterval.Or(0), slack)
		m = retained(i)
		require.NotNil(t, m)
		require.InDelta(t, 10, m.Properties.MessageExpiryInterval.Or(0), slack)
	}
	at(120 + slack)
	for i, id := range each("queue late") {
		require.Equal(t, "stays", string(mqtt.Connect(t, c, (i+1)%3, id,
			mqtt.Expiry(3600)).Receive().Payload))
		require.Nil(t, retained(i))
	}
	at(150 - slack)
	for i, id := range each("session in time") {
		require.True(t, mqtt.Connect(t, c, (i+1)%3, id).Ack.SessionPresent, id)
	}
	at(150 + slack)
	for i, id := range each("session late") {
		require.False(t, mqtt.Connect(t, c, (i+1)%3, id).Ack.SessionPresent, id)
	}
}

// A node that returns with a wrong clock before it was evicted counts the time of its clients from
// then on.
func TestClockIsWrongAtQuickRestart(t *testing.T) {
	longtest.Only(t, "minutes of virtual time")
	for name, restarted := range longtest.SomeOf(t, 1, map[string][]int{"one": {1}, "two": {1, 2}}) {
		for _, off := range []time.Duration{time.Hour, -time.Hour} {
			t.Run(fmt.Sprint(name, off), func(t *testing.T) {
				for seed := range longtest.Or[uint64](t, 1, 4) {
					synctest.Test(t, func(t *testing.T) {
						c := clustertest.New(t, 3, clustertest.WithSeed(seed),
							clustertest.WithDisk())
						for _, i := range restarted {
							for _, id := range []string{"in time", "late"} {
								mqtt.Connect(t, c, i, fmt.Sprint(id, i), mqtt.Expiry(30))
							}
						}
						time.Sleep(50 * time.Second)
						for _, i := range restarted {
							c.Kill(i)
							c.SetClock(i, off)
						}
						began := time.Now()
						for _, i := range restarted {
							c.StartAgain(i)
						}
						for _, i := range restarted {
							c.AwaitServing(i)
						}
						time.Sleep(25*time.Second - time.Since(began))
						for _, i := range restarted {
							require.True(t, mqtt.Connect(t, c, i,
								fmt.Sprint("in time", i)).Ack.SessionPresent)
						}
						time.Sleep(40*time.Second - time.Since(began))
						for _, i := range restarted {
							require.False(t, mqtt.Connect(t, c, 0,
								fmt.Sprint("late", i)).Ack.SessionPresent)
						}
					})
				}
			})
		}
	}
}

// Nodes that could not reach the others, and have started with their own time, take on the time of
// the others when they meet.
func TestClocksMeet(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		for _, i := range []int{1, 2} {
			c.Kill(i)
			c.SetClock(i, time.Hour)
		}
		c.Partition([]int{0}, []int{1, 2})
		for _, i := range []int{1, 2} {
			c.StartAgain(i)
		}
		for _, i := range []int{1, 2} {
			c.AwaitServing(i)
		}
		require.InDelta(t, time.Hour, time.Until(c.Node(1).Cluster().Now()), float64(time.Second))
		c.Heal()
		c.AwaitServing(0)
		time.Sleep(time.Second)
		for i := range 3 {
			require.InDelta(t, 0, time.Until(c.Node(i).Cluster().Now()), float64(time.Second), i)
		}
	}, clustertest.WithDisk())
}

// After a stop of all nodes, the clocks of the majority determine its duration.
func TestClockIsWrongWhenAllRestart(t *testing.T) {
	for _, wrong := range longtest.Some(t, 1, []int{0, 1, 2}) {
		for _, off := range []time.Duration{time.Hour, -time.Hour} {
			t.Run(fmt.Sprint(wrong, off), func(t *testing.T) {
				bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
					for i := range 3 {
						c.Kill(i)
					}
					c.SetClock(wrong, off)
					time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
					for _, i := range []int{wrong, (wrong + 1) % 3, (wrong + 2) % 3} {
						c.StartAgain(i)
						time.Sleep(300 * time.Millisecond)
					}
					for i := range 3 {
						c.AwaitServing(i)
					}
					for i := range 3 {
						require.InDelta(t, 0, time.Until(c.Node(i).Cluster().Now()),
							float64(time.Second), i)
					}
				}, clustertest.WithDisk())
			})
		}
	}
}

// All nodes have lost their data, and the new cluster starts with the sessions of the shared store.
// None of them has expired, even if the clock of the node that creates the cluster is ahead.
func TestClockIsAheadInANewClusterWithAnOldStore(t *testing.T) {
	for _, wrong := range longtest.Some(t, 1, []int{0, 1, 2}) {
		t.Run(fmt.Sprint("node ", wrong), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				mqtt.Connect(t, c, 1, "away", mqtt.Expiry(600)).Disconnect()
				time.Sleep(time.Second)
				for i := range 3 {
					c.Kill(i)
				}
				c.SetClock(wrong, time.Hour)
				for i := range 3 {
					c.StartAgain(i)
				}
				for i := range 3 {
					c.AwaitServing(i)
				}
				time.Sleep(5 * time.Second)
				require.True(t, mqtt.Connect(t, c, 2, "away", mqtt.Expiry(600)).Ack.SessionPresent)
			}, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
		})
	}
}

// All machines start with a wrong clock, which is then corrected. Sessions expire in time, even
// after a restart of all nodes, and users see the corrected time.
func TestClocksAreCorrected(t *testing.T) {
	for _, off := range []time.Duration{-2 * time.Hour, 2 * time.Hour} {
		for name, store := range map[string]clustertest.Option{
			"disks":        clustertest.WithDisk(),
			"only a store": clustertest.WithSharedStorage(clustertest.NewSharedStorage()),
		} {
			t.Run(fmt.Sprint(name, off), func(t *testing.T) {
				bubble.In(t, func(t *testing.T, c *clustertest.Cluster) { correctClocks(t, c, off) }, store)
			})
		}
	}
}

func correctClocks(t *testing.T, c *clustertest.Cluster, off time.Duration) {
	t.Helper()
	restartWith := func(offset time.Duration) {
		for i := range 3 {
			c.Kill(i)
			c.SetClock(i, offset)
		}
		for i := range 3 {
			c.StartAgain(i)
		}
		for i := range 3 {
			c.AwaitServing(i)
		}
	}
	warnings := func() string {
		time.Sleep(time.Second)
		status, err := c.Node(1).Broker().ClusterStatus(t.Context())
		require.NoError(t, err)
		return fmt.Sprint(status.Warnings)
	}
	restartWith(off)
	began := time.Now()
	mqtt.Connect(t, c, 0, "before", mqtt.Expiry(30)).Disconnect()
	mqtt.Connect(t, c, 0, "late", mqtt.Expiry(30)).Disconnect()
	c.SetClock(0, 0)
	require.Contains(t, warnings(), fmt.Sprint("the system clock differs by ", -off))
	c.SetClock(1, 0)
	c.SetClock(2, 0)
	require.NotContains(t, warnings(), "clock")
	mqtt.Connect(t, c, 1, "after", mqtt.Expiry(30)).Disconnect()

	for range 2 {
		b := c.Node(2).Broker()
		detail, err := b.Client(t.Context(), "before", shoal.ClientOptions{})
		require.NoError(t, err)
		require.WithinDuration(t, began.Add(30*time.Second), detail.ExpiresAt, 2*time.Second)
		sub, err := b.Subscribe(t.Context(), []string{"t"}, shoal.SubscribeOptions{Name: "n", AcknowledgeByHand: true})
		require.NoError(t, err)
		require.NoError(t, c.Node(0).Broker().Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
		m, err := sub.Next(t.Context())
		require.NoError(t, err)
		require.WithinDuration(t, time.Now(), m.Time(), time.Second)
		require.NoError(t, sub.Remove())
		require.NotContains(t, warnings(), "clock")
		restartWith(0)
	}
	require.True(t, mqtt.Connect(t, c, 2, "before").Ack.SessionPresent)
	require.True(t, mqtt.Connect(t, c, 2, "after").Ack.SessionPresent)
	time.Sleep(time.Until(began.Add(33 * time.Second)))
	require.False(t, mqtt.Connect(t, c, 2, "late").Ack.SessionPresent)
}

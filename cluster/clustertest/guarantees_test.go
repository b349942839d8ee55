package clustertest_test

import (
	"fmt"
	"slices"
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

// Guarantee 1: after the SUBACK, the subscriber gets every message that any node accepts.
func TestSubscribeBarrier(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		pubs := []*mqtttest.Client{
			mqtt.Connect(t, c, 0, "p0", mqtt.Clean),
			mqtt.Connect(t, c, 1, "p1", mqtt.Clean), mqtt.Connect(t, c, 2, "p2", mqtt.Clean),
		}
		for i := range 50 {
			filter := fmt.Sprintf("t/%d", i)
			sub.Subscribe(0, filter)
			pubs[i%3].Publish(0, filter, "now")
			require.Equal(t, filter, sub.Receive().TopicName)
		}
	})
}

// A barrier waits for a silent node only until the node's lease has expired. Messages that are
// published there afterwards are not accepted.
func TestSubscribeWaitsForSilentNode(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		c.Partition([]int{0, 1}, []int{2})
		began := time.Now()
		sub.Subscribe(1, "t")
		require.Less(t, time.Since(began), 5*time.Second)
		pub.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 1, Payload: []byte("lost?")})
		for {
			p, err := pub.Read(time.Minute)
			if err != nil {
				break // ended: fine, too
			}
			if a, ok := p.(*packets.PubAck); ok {
				require.True(t, a.ReasonCode.IsError(), "acknowledged in the minority: %s",
					a.ReasonCode)
				break
			}
		}
		c.Heal()
		c.AwaitServing(2)
		again := mqtt.Connect(t, c, 2, "again", mqtt.Clean)
		require.Equal(t, packets.Success, again.Publish(1, "t", "back"))
		for {
			if string(sub.Receive().Payload) == "back" {
				return
			}
		}
	})
}

// Guarantee 2: a message is acknowledged only after the subscriber's node has it.
func TestAckAfterAcceptance(t *testing.T) {
	for _, qos := range []packets.QoS{1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				sub.Subscribe(2, "t")
				c.Network().SetDelay("c01", "c02", 300*time.Millisecond)
				began := time.Now()
				require.Equal(t, packets.Success, pub.Publish(qos, "t", "x"))
				require.GreaterOrEqual(t, time.Since(began), 300*time.Millisecond,
					"the acknowledgement came before the message could be there")
				require.Equal(t, "x", string(sub.Receive().Payload))
			})
		})
	}
}

// Guarantee 6, C9: once a retained message was acknowledged, it is the same on all nodes. The same
// applies to its deletion.
func TestRetainedEverywhere(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		pubs := []*mqtttest.Client{
			mqtt.Connect(t, c, 0, "p0", mqtt.Clean),
			mqtt.Connect(t, c, 1, "p1", mqtt.Clean), mqtt.Connect(t, c, 2, "p2", mqtt.Clean),
		}
		for i := range 30 {
			topic, payload := fmt.Sprintf("r/%d", i%4), fmt.Sprint(i)
			pubs[i%3].PublishRetained(packets.QoS(1+i%2), topic, payload)
			sub := mqtt.Connect(t, c, (i+1)%3, "sub", mqtt.Clean)
			sub.Subscribe(1, topic)
			m := sub.Receive()
			require.Equal(t, payload, string(m.Payload))
			require.True(t, m.Retain)
			sub.Disconnect()
		}
		pubs[1].PublishRetained(1, "r/0", "")
		for i := range 3 {
			sub := mqtt.Connect(t, c, i, "sub", mqtt.Clean)
			sub.Subscribe(1, "r/0")
			sub.ExpectNoMessage(time.Second)
			list, err := c.Node(i).Broker().Retained("r/#")
			require.NoError(t, err)
			require.Len(t, list, 3)
		}
	})
}

// C9: an expired message does not delete a newer one.
func TestRetainedExpiry(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		ctx := t.Context()
		old := shoal.Message{TopicName: "r", Payload: []byte("old"), QoS: 1, Retain: true}
		old.Properties.MessageExpiryInterval = packets.Some[uint32](5)
		require.NoError(t, c.Node(0).Broker().Publish(ctx, old))
		require.NoError(t, c.Node(1).Broker().Publish(ctx,
			shoal.Message{TopicName: "r", Payload: []byte("new"), QoS: 1, Retain: true}))
		old.TopicName = "gone"
		require.NoError(t, c.Node(2).Broker().Publish(ctx, old))
		time.Sleep(6 * time.Second)
		for i := range 3 {
			list, err := c.Node(i).Broker().Retained("#")
			require.NoError(t, err)
			require.Len(t, list, 1, "node %d", i)
			require.Equal(t, "new", string(list[0].Payload))
		}
	})
}

// Guarantee 7, C7: exactly one member in the whole cluster gets each message.
func TestSharedOnce(t *testing.T) {
	for _, qos := range []packets.QoS{0, 1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				members := make([]*mqtttest.Client, 3)
				for i := range members {
					members[i] = mqtt.Connect(t, c, i, fmt.Sprint("m", i), mqtt.Clean)
					members[i].Subscribe(2, "$share/g/s/#")
				}
				all := mqtt.Connect(t, c, 0, "all", mqtt.Clean)
				all.Subscribe(2, "s/#") // an ordinary subscription beside the group gets everything
				for i := range 3 {
					pub := mqtt.Connect(t, c, i, fmt.Sprint("pub", i), mqtt.Clean)
					for _, p := range mqtt.Numbered(20) {
						pub.Publish(qos, fmt.Sprint("s/", i), p)
					}
				}
				for range 60 {
					all.Receive()
				}
				var got []string
				for _, m := range members {
					for len(got) < 60 {
						p, err := m.Read(time.Second)
						if err != nil {
							break
						}
						if pub, ok := p.(*packets.Publish); ok {
							got = append(got, pub.TopicName+string(pub.Payload))
						}
					}
				}
				slices.Sort(got)
				require.Len(t, slices.Compact(got), 60)
			})
		})
	}
}

// Guarantee 7: if a member or its node disconnects, its unacknowledged messages go to another
// member on another node.
func TestSharedFailover(t *testing.T) {
	for _, how := range []string{"member leaves", "node fails"} {
		t.Run(how, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				first := mqtt.Connect(t, c, 1, "first", mqtt.Clean)
				first.Subscribe(1, "$share/g/s")
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				for _, p := range mqtt.Numbered(10) {
					pub.Publish(1, "s", p)
				}
				for range 10 {
					first.NextPublish() // and no acknowledgement
				}
				second := mqtt.Connect(t, c, 2, "second", mqtt.Clean)
				second.Subscribe(1, "$share/g/s")
				if how == "member leaves" {
					first.Close()
				} else {
					c.Kill(1)
				}
				for _, want := range mqtt.Numbered(10) {
					require.Equal(t, want, string(second.Receive().Payload))
				}
				require.Equal(t, packets.Success, mqtt.AwaitCode(pub, "s", packets.Success))
				require.Equal(t, "x", string(second.Receive().Payload))
				second.ExpectNoMessage(time.Second)
			})
		})
	}
}

// Guarantee 8, C8: the messages of a publisher stay in order across nodes.
func TestOrderAcrossNodes(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
		sub.Subscribe(2, "o/#")
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		const n = 2000
		done := make(chan struct{})
		go func() {
			defer close(done)
			for i, p := range mqtt.Numbered(n) {
				m := &packets.Publish{TopicName: "o/1", Payload: []byte(p), QoS: packets.QoS(i % 2)}
				if m.QoS > 0 {
					m.PacketID = uint16(i + 1)
				}
				b, _ := packets.Append(nil, m, packets.V5)
				_, _ = pub.Conn.Write(b)
				if m.QoS > 0 {
					mqtttest.Expect[*packets.PubAck](pub)
				}
			}
		}()
		var got [2][]string
		for range n {
			p := sub.Receive()
			got[p.QoS] = append(got[p.QoS], string(p.Payload))
		}
		<-done
		for q := range got {
			require.Len(t, got[q], n/2)
			require.True(t, slices.IsSorted(got[q]), "QoS %d out of order", q)
		}
	})
}

// Guarantee 9: nodes without a majority acknowledge nothing. After the partition, all nodes agree
// again by themselves.
func TestPartitionHeals(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Partition([]int{0, 1}, []int{2})
		refused := mqtt.Dial(t, c, 2)
		time.Sleep(5 * time.Second)
		mqtt.SendConnect(refused, "late", mqtt.Clean)
		p, err := refused.Read(time.Minute)
		if err == nil {
			require.True(t, p.(*packets.ConnAck).ReasonCode.IsError())
		}
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		c.Heal()
		c.AwaitServing(2)
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(1, "t", "x"))
		require.Equal(t, "x", string(sub.Receive().Payload))
	})
}

// Guarantee 11: dropped messages are reported with a reason.
func TestDropsAreTold(t *testing.T) {
	drops := make(chan shoal.DroppedEvent, 100)
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 1, "x", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		sub.Close()
		synctest.Wait() // a message that is sent to the client takes no room in the queue
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		for range 5 {
			pub.Publish(1, "t", "m")
		}
		synctest.Wait()
		require.Equal(t, uint64(2), c.Node(1).Broker().Metrics().Dropped[shoal.DropQueueFull])
		e := <-drops
		require.Equal(t, shoal.DroppedEvent{
			ClientID: "x", TopicName: "t", QoS: 1,
			Reason: shoal.DropQueueFull,
		}, e)
	}, clustertest.WithBroker(func(i int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(),
			shoal.WithLimits(shoal.Limits{QueuedMessages: 3}), shoal.WithHook(dropHook(drops)),
		}
	}))
}

type dropHook chan shoal.DroppedEvent

func (h dropHook) MessageDropped(e shoal.DroppedEvent) { h <- e }

// An application that publishes on a node without a majority soon gets an error that says what to
// do, at every QoS, also with a context that never ends.
func TestProgramPublishesWhereNobodyServes(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Partition([]int{0, 1}, []int{2})
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		for qos := range packets.QoS(3) {
			began := time.Now()
			err := c.Node(2).Broker().Publish(t.Context(), shoal.Message{TopicName: "t", QoS: qos})
			require.Less(t, time.Since(began), 10*time.Second)
			require.ErrorIs(t, err, shoal.ErrNotServing)
			require.Equal(t, packets.ServerUnavailable, shoal.ReasonCodeOf(err, packets.Success))
			require.ErrorContains(t, err, "publish again later, or to another node")
		}
		c.Heal()
		c.AwaitServing(2)
		require.NoError(t, c.Node(2).Broker().Publish(t.Context(),
			shoal.Message{TopicName: "t", QoS: 1}))
	})
}

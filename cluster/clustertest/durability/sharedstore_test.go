//go:build integration

package durability_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// These tests are only about clusters whose nodes share a store. Tests that use bubble.Both run
// with a shared store and with the replicated log.

// withStore runs a test with a cluster of three nodes that share a store.
func withStore(t *testing.T, fn func(t *testing.T, c *clustertest.Cluster,
	s *clustertest.SharedStorage), opts ...clustertest.Option,
) {
	t.Helper()
	s := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		fn(t, c, s)
	}, append([]clustertest.Option{refusalCodes(), clustertest.WithSharedStorage(s)}, opts...)...)
}

// refusalCodes is bubble.LocalFirst for brokers that answer a refused message, so that a test sees
// the result for each message.
func refusalCodes() clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithSharedStrategy(shoal.SharedLocalFirst), shoal.WithRefusalCodes(),
		}
	})
}

func restartAll(c *clustertest.Cluster) {
	for i := range c.Nodes() {
		c.Kill(i)
	}
	for i := range c.Nodes() {
		c.StartAgain(i)
	}
	for i := range c.Nodes() {
		c.AwaitServing(i)
	}
}

// Guarantees 5 and 6, C14: all nodes are killed, and nothing is left but the shared store. After
// the restart, all sessions, retained messages and bans are there, and messages for a session are
// accepted before its client has connected again. This is repeated several times.
func TestColdStart(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		const clients = 4
		for i := range clients {
			s := mqtt.Connect(t, c, i%3, fmt.Sprint("s", i), mqtt.Clean, mqtt.Expiry(36000))
			s.Subscribe(packets.QoS(1+i%2), "all", fmt.Sprint("own/", i))
			if i%2 == 0 {
				s.Disconnect()
			}
		}
		gone := mqtt.Connect(t, c, 0, "gone", mqtt.Clean, mqtt.Expiry(5))
		gone.Subscribe(1, "gone")
		gone.Disconnect()
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		require.Equal(t, packets.NoMatchingSubscribers, pub.PublishRetained(1, "r/expires", "x"))
		require.Equal(t, packets.NoMatchingSubscribers, pub.PublishRetained(1, "r/cleared", "x"))
		require.Equal(t, packets.NoMatchingSubscribers, pub.PublishRetained(2, "r/cleared", ""))
		require.NoError(t, c.Node(2).Broker().Ban(t.Context(), shoal.Ban{ClientID: "banned"}))
		for round := range 3 {
			pub = mqtt.Connect(t, c, round%3, "pub", mqtt.Clean)
			require.Equal(t, packets.Success, pub.Publish(2, "all", fmt.Sprint("before ", round)))
			require.False(t, pub.PublishRetained(packets.QoS(1+round%2), "r/kept", fmt.Sprint(round)).IsError())
			restartAll(c)
			pub = mqtt.Connect(t, c, round%3, "pub", mqtt.Clean)
			require.Equal(t, packets.Success, pub.Publish(2, "all", fmt.Sprint("after ", round)), "before any subscriber is back")
			for i := range clients {
				s := mqtt.Connect(t, c, (i+round)%3, fmt.Sprint("s", i), mqtt.Expiry(36000))
				require.True(t, s.Ack.SessionPresent, "client %d", i)
				require.Equal(t, fmt.Sprint("before ", round), string(s.Receive().Payload),
					"client %d", i)
				require.Equal(t, fmt.Sprint("after ", round), string(s.Receive().Payload),
					"client %d", i)
				require.Equal(t, packets.Success, pub.Publish(1, fmt.Sprint("own/", i), "now"))
				require.Equal(t, "now", string(s.Receive().Payload))
				s.ExpectNoMessage(100 * time.Millisecond)
				if i%2 == 0 {
					s.Disconnect()
				}
			}
			for node := range 3 {
				list, err := c.Node(node).Broker().Retained("r/#")
				require.NoError(t, err)
				require.Len(t, list, 2, "node %d", node)
				require.Len(t, c.Node(node).Broker().Bans(), 1)
				sub := mqtt.Connect(t, c, node, "reader", mqtt.Clean)
				sub.Subscribe(1, "r/kept")
				require.Equal(t, fmt.Sprint(round), string(sub.Receive().Payload))
				sub.Disconnect()
			}
		}
		require.Equal(t, packets.NoMatchingSubscribers,
			mqtt.AwaitCode(pub, "gone", packets.NoMatchingSubscribers),
			"a session that expired while nobody ran")
	})
}

// After a restart of all nodes, one of them reads the data from the store. If it fails meanwhile,
// another node does this instead, and nothing is lost or restored twice.
func TestColdStartLosesItsNode(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(2, "t")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.PublishRetained(2, "t", "before"))
		for i := range 3 {
			c.Kill(i)
		}
		s.Hang()
		c.StartAgain(0) // it is alone, and begins to read
		time.Sleep(3 * time.Second)
		c.StartAgain(1)
		c.StartAgain(2)
		time.Sleep(10 * time.Second)
		c.Kill(0)
		time.Sleep(5 * time.Second)
		s.Resume()
		c.AwaitServing(1)
		c.AwaitServing(2)
		pub = mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(2, "t", "after"))
		x := mqtt.Connect(t, c, 1, "x", mqtt.Expiry(3600))
		require.True(t, x.Ack.SessionPresent)
		require.Equal(t, "before", string(x.Receive().Payload))
		require.Equal(t, "after", string(x.Receive().Payload))
		x.ExpectNoMessage(time.Second)
		list, err := c.Node(2).Broker().Retained("t")
		require.NoError(t, err)
		require.Len(t, list, 1)
		c.Restart(0)
		list, err = c.Node(0).Broker().Retained("t")
		require.NoError(t, err)
		require.Len(t, list, 1)
	})
}

// Guarantee 3: a node is killed or cut off while its writes are on their way to the store. When
// they arrive there, other nodes already have its sessions. The store must refuse the writes, and
// the node must not acknowledge them.
func TestStaleOwnerIsFenced(t *testing.T) {
	for name, lose := range map[string]func(c *clustertest.Cluster){
		"killed":  func(c *clustertest.Cluster) { c.Kill(0) },
		"cut off": func(c *clustertest.Cluster) { c.Partition([]int{0}, []int{1, 2}) },
	} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600))
				x.Subscribe(1, "t")
				ends := mqtt.Connect(t, c, 0, "ends", mqtt.Clean, mqtt.Expiry(3600))
				ends.Subscribe(1, "t")
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(1, "t", "stored"))
				s.Hold("c01")
				pub.Send(&packets.Publish{
					TopicName: "t", QoS: 1, PacketID: 77,
					Payload: []byte("under way"),
				})
				x.Receive() // and what this changes is under way
				ends.Send(&packets.Disconnect{Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(0))}})
				time.Sleep(100 * time.Millisecond)
				lose(c)
				// until the others have a leader, and know that they have lost one
				time.Sleep(6 * time.Second)

				x = mqtt.Connect(t, c, 1, "x", mqtt.Expiry(3600))
				require.True(t, x.Ack.SessionPresent)
				require.Equal(t, "stored", string(x.Receive().Payload))
				// as the cluster knows, and the store does not
				ends = mqtt.Connect(t, c, 2, "ends", mqtt.Expiry(3600))
				require.False(t, ends.Ack.SessionPresent)
				ends.Subscribe(1, "t")
				other := mqtt.Connect(t, c, 2, "other", mqtt.Clean)
				require.Equal(t, packets.Success, other.Publish(1, "t", "new"))
				x.Close()
				ends.Close()
				s.Resume() // and now it arrives
				time.Sleep(time.Second)
				if name == "cut off" {
					for {
						p, err := pub.Read(mqtt.Timeout)
						if err != nil {
							break
						}
						if a, ok := p.(*packets.PubAck); ok {
							require.True(t, a.ReasonCode.IsError(),
								"acknowledged by the stale owner")
							break
						}
					}
					c.Heal()
					c.AwaitServing(0)
				} else {
					c.Restart(0)
				}
				restartAll(c) // what the store has is all there is
				for i, id := range []string{"x", "ends"} {
					cl := mqtt.Connect(t, c, i, id, mqtt.Expiry(3600))
					require.True(t, cl.Ack.SessionPresent, id)
					require.Equal(t, "new", string(cl.Receive().Payload), id)
					cl.ExpectNoMessage(time.Second)
				}
			})
		})
	}
}

// A session moves while writes of its old owner are on their way to the store. They must not change
// the session any more. No message is lost or delivered twice, although some of them reach both
// nodes.
func TestLateWritesOfTheOldOwner(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600))
		x.Subscribe(2, "t")
		all := mqtt.Numbered(40)
		next := 0
		for move := range 8 {
			for _, p := range all[move*5 : move*5+5] {
				pub.Send(&packets.Publish{
					TopicName: "t", QoS: 1,
					PacketID: uint16(1 + move*100 + next%90), Payload: []byte(p),
				})
				next++
			}
			x = mqtt.Connect(t, c, (move+1)%2, "x", mqtt.Expiry(3600))
			require.True(t, x.Ack.SessionPresent)
			for range 5 {
				require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
			}
			if move == 5 {
				restartAll(c)
				pub = mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
				x = mqtt.Connect(t, c, 0, "x", mqtt.Expiry(3600))
				require.True(t, x.Ack.SessionPresent)
			}
		}
		x.Close()
		s.Hang()
		time.Sleep(100 * time.Millisecond)
		s.Resume()
		restartAll(c)
		x = mqtt.Connect(t, c, 1, "x", mqtt.Expiry(3600))
		require.True(t, x.Ack.SessionPresent)
		for _, want := range all {
			require.Equal(t, want, string(x.Receive().Payload))
		}
		x.ExpectNoMessage(time.Second)
	})
}

// One node writes the retained messages to the store. If it fails before it has written all of
// them, the next one writes the rest.
func TestMirrorWriterIsLost(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		mirrorWriter := -1
		for node := 0; mirrorWriter < 0; node++ {
			require.Less(t, node, 3, "nobody writes retained messages")
			s.Hold(c.Node(node).Name)
			pub := mqtt.Connect(t, c, (node+1)%3, "probe", mqtt.Clean)
			pub.Send(&packets.Publish{
				TopicName: "r/1", QoS: 1, PacketID: 1, Retain: true,
				Payload: []byte("1"),
			})
			if _, err := pub.Read(time.Second); err != nil {
				mirrorWriter = node
			}
			s.Resume()
			pub.Close()
		}
		pub := mqtt.Connect(t, c, (mirrorWriter+1)%3, "pub", mqtt.Clean)
		pub.PublishRetained(2, "r/2", "1")
		s.Hold(c.Node(mirrorWriter).Name)
		pub.Send(&packets.Publish{
			TopicName: "r/1", QoS: 1, PacketID: 70, Retain: true,
			Payload: []byte("2"),
		})
		pub.Send(&packets.Publish{TopicName: "r/2", QoS: 1, PacketID: 71, Retain: true})
		_, err := pub.Read(time.Second)
		require.Error(t, err, "acknowledged before the store has it")
		c.Kill(mirrorWriter)
		for range 2 {
			require.False(t, mqtttest.Expect[*packets.PubAck](pub).ReasonCode.IsError())
		}
		require.False(t, pub.PublishRetained(1, "r/3", "3").IsError())
		s.Resume() // what the lost mirror writer had under way comes late
		time.Sleep(time.Second)
		c.Restart(mirrorWriter)
		restartAll(c)
		for node := range 3 {
			got := map[string]string{}
			list, err := c.Node(node).Broker().Retained("#")
			require.NoError(t, err)
			for _, m := range list {
				got[m.TopicName] = string(m.Payload)
			}
			require.Equal(t, map[string]string{"r/1": "2", "r/3": "3"}, got, "node %d", node)
		}
	})
}

// Guarantees 2 and 5: a publisher's node is cut off from the other nodes, but not from the store.
// It receives a QoS 2 message that it cannot forward to the subscribers. The message must not count
// as published, so that it is delivered when the publisher repeats it on another node.
func TestUnacceptedQoS2IsNotPublished(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean, mqtt.Expiry(3600))
		sub.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean, mqtt.Expiry(3600))
		m := &packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("once")}
		c.Partition([]int{0}, []int{1, 2})
		pub.Send(m) // while the node still serves
		time.Sleep(6 * time.Second)
		pub = mqtt.Connect(t, c, 2, "pub", mqtt.Expiry(3600))
		require.True(t, pub.Ack.SessionPresent)
		m.Dup = true
		pub.Send(m)
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
		pub.Send(&packets.PubRel{PacketID: 7})
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubComp](pub).ReasonCode)
		require.Equal(t, "once", string(sub.Receive().Payload))
		sub.ExpectNoMessage(time.Second)
		c.Heal()
		c.AwaitServing(0)
		sub.ExpectNoMessage(time.Second)
	})
}

// Retained messages that have expired leave the shared store. Otherwise it would be full one day.
func TestExpiredRetainedMessagesLeaveTheSharedStore(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		retain := func(topic string, expiry uint32) {
			pub.Send(&packets.Publish{
				TopicName: topic, QoS: 1, PacketID: 1, Retain: true, Payload: []byte("x"),
				Properties: packets.Properties{MessageExpiryInterval: packets.Some(expiry)},
			})
			require.False(t, mqtttest.Expect[*packets.PubAck](pub).ReasonCode.IsError())
		}
		retain("a", 5)
		retain("b", 5)
		retain("c", 3600)
		time.Sleep(3 * time.Second)
		retain("b", 3600)
		time.Sleep(10 * time.Second)
		var topics []string
		err := s.Storage("test").Scan(t.Context(), "retained", nil, func(key, _ []byte) error {
			topics = append(topics, string(key))
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, []string{"b", "c"}, topics)
	})
}

// The store loses its data while all nodes are stopped. When the nodes lose their disks later, the
// new cluster must still be able to use the sessions that it finds in the store.
func TestStoreKnowsItsClusterAfterALossWhileNobodyRan(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		for i := range c.Nodes() {
			c.Kill(i)
		}
		s.Empty()
		for i := range c.Nodes() {
			c.StartAgain(i)
		}
		for i := range c.Nodes() {
			c.AwaitServing(i)
		}
		for i := range 5 { // so that the epoch of the session grows
			mqtt.Connect(t, c, i%3, "x", mqtt.Expiry(3600)).Subscribe(1, "t")
		}
		time.Sleep(5 * time.Second)
		for i := range c.Nodes() {
			c.Kill(i)
			c.Wipe(i)
		}
		for i := range c.Nodes() {
			c.StartAgain(i)
		}
		for i := range c.Nodes() {
			c.AwaitServing(i)
		}
		require.True(t, mqtt.Connect(t, c, 1, "x", mqtt.Expiry(3600)).Ack.SessionPresent)
	}, clustertest.WithDisk())
}

// A new cluster divides the sessions among the nodes that can write to the store.
func TestColdStartSpreadsTheSessions(t *testing.T) {
	for name, want := range map[string][]int{"all": {24, 23, 23}, "not the last": {47, 23, 0}} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				leaveDevices(t, c, 0)
				for i := range 3 {
					c.Kill(i)
				}
				if want[2] == 0 {
					s.Hold(c.Node(2).Name)
				}
				for i := range 3 {
					c.StartAgain(i)
				}
				c.AwaitServing(0)
				c.AwaitServing(1)
				require.ElementsMatch(t, want,
					[]int{sessionsOn(c, 0), sessionsOn(c, 1), sessionsOn(c, 2)})
				s.Resume()
				backend := mqtt.Connect(t, c, 0, "backend", mqtt.Clean)
				require.Equal(t, packets.Success, backend.Publish(1, "all", "after"))
				expectCommands(t, c, 1, everyTenth, "before", "after")
			})
		})
	}
}

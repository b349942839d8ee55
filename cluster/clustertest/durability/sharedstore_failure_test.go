//go:build integration

package durability_test

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// While the store is unavailable, messages for persistent sessions wait, and are refused with a
// reason code after some time. They are never acknowledged and then lost. Clean sessions and QoS 0
// messages are not affected. Everything recovers by itself.
func TestStoreGoesAway(t *testing.T) {
	for name, away := range map[string]func(s *clustertest.SharedStorage){
		"fails": func(s *clustertest.SharedStorage) { s.Fail(errors.New("connection refused")) },
		"hangs": func(s *clustertest.SharedStorage) { s.Hang() },
	} {
		back := func(s *clustertest.SharedStorage) { s.Fail(nil); s.Resume() }
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600))
				x.Subscribe(2, "t")
				x.Close()
				// connected all the time
				still := mqtt.Connect(t, c, 1, "still", mqtt.Clean, mqtt.Expiry(3600))
				still.Subscribe(1, "s")
				tmp := mqtt.Connect(t, c, 0, "tmp", mqtt.Clean)
				tmp.Subscribe(1, "clean")
				pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(1, "t", "0"))
				accepted := []string{"0"}

				away(s) // for less than they wait
				pub.Send(&packets.Publish{
					TopicName: "t", QoS: 1, PacketID: 500,
					Payload: []byte("waits"),
				})
				_, err := pub.Read(2 * time.Second)
				require.Error(t, err, "answered while the store is unavailable")
				back(s)
				require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
				accepted = append(accepted, "waits")

				away(s) // for long
				began := time.Now()
				require.True(t, pub.Publish(1, "t", "refused").IsError())
				require.Greater(t, time.Since(began), 4*time.Second)
				require.Less(t, time.Since(began), 8*time.Second)
				for range 50 { // promptly, and without being stored for later
					began = time.Now()
					require.True(t, pub.Publish(packets.QoS(1), "t", "refused, too").IsError())
					require.Less(t, time.Since(began), 300*time.Millisecond)
				}
				require.Equal(t, uint64(50),
					c.Node(0).Broker().Metrics().Dropped[shoal.DropStoreAway])
				require.Equal(t, packets.Success, pub.Publish(1, "clean", "goes on"))
				require.Equal(t, "goes on", string(tmp.Receive().Payload))
				pub.Publish(0, "s", "QoS 0 goes on")
				require.Equal(t, "QoS 0 goes on", string(still.Receive().Payload))
				mqtt.Connect(t, c, 1, "another", mqtt.Clean).Disconnect()
				for _, opts := range [][]mqtt.ConnectOption{
					{mqtt.Clean, mqtt.Expiry(3600)},
					{mqtt.Expiry(3600)},
				} {
					late := mqtt.Dial(t, c, 0)
					began = time.Now()
					mqtt.SendConnect(late, "late", opts...)
					require.Equal(t, packets.ServerUnavailable,
						mqtttest.Expect[*packets.ConnAck](late).ReasonCode)
					require.Less(t, time.Since(began), 9*time.Second)
				}
				moving := mqtt.Dial(t, c, 1)
				mqtt.SendConnect(moving, "x", mqtt.Expiry(3600))
				require.Equal(t, packets.ServerUnavailable,
					mqtttest.Expect[*packets.ConnAck](moving).ReasonCode,
					"its session cannot come here")
				require.True(t, pub.PublishRetained(1, "r", "retained").IsError())
				back(s)

				require.Equal(t, packets.Success, mqtt.AwaitCode(pub, "t", packets.Success))
				accepted = append(accepted, "x")
				time.Sleep(2 * time.Second) // each node tries the store again for itself
				require.False(t, pub.PublishRetained(1, "r", "retained now").IsError())
				restartAll(c)
				x = mqtt.Connect(t, c, 2, "x", mqtt.Expiry(3600))
				require.True(t, x.Ack.SessionPresent)
				for len(accepted) > 0 { // what was refused after a wait may come, too
					p := string(x.Receive().Payload)
					if p == accepted[0] {
						accepted = accepted[1:]
					} else {
						require.Equal(t, "refused", p)
					}
				}
				mqtt.Connect(t, c, 0, "late", mqtt.Clean, mqtt.Expiry(3600)).Disconnect()
				list, err := c.Node(1).Broker().Retained("r")
				require.NoError(t, err)
				require.Len(t, list, 1)
				require.Equal(t, "retained now", string(list[0].Payload))
			})
		})
	}
}

// If a node fails while the store is unavailable, its successor waits for the store, and then has
// everything.
func TestNodeLostWhileStoreIsUnavailable(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(2, "t")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(2, "t", "first"))
		s.Fail(errors.New("no route to host"))
		c.Kill(0)
		time.Sleep(3 * time.Second)
		pub.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 9, Payload: []byte("second")})
		time.Sleep(10 * time.Second)
		s.Fail(nil)
		time.Sleep(2 * time.Second) // each node tries the store again for itself
		a := mqtttest.Expect[*packets.PubAck](pub)
		x := mqtt.Connect(t, c, 2, "x", mqtt.Expiry(3600))
		require.True(t, x.Ack.SessionPresent)
		require.Equal(t, "first", string(x.Receive().Payload))
		if !a.ReasonCode.IsError() {
			require.Equal(t, "second", string(x.Receive().Payload))
		}
	})
}

// All nodes of a new cluster try to get the lease of the store. Those that lose must not take their
// own cluster for another one, and fail their first writes. Who loses when is left to chance.
func TestNewClusterDoesNotMistakeItselfForAnother(t *testing.T) {
	for range 20 {
		log := new(lines)
		withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
			for node := range 3 {
				mqtt.Connect(t, c, node, fmt.Sprint("x", node), mqtt.Expiry(60)).Subscribe(1, "t")
			}
			time.Sleep(time.Second)
			require.NotContains(t, log.String(), "another cluster")
		}, clustertest.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	}
}

// A session expires on a node that is cut off, and leaves the store but not the replicated log. Its
// client returns before the failover, so the successor cannot release the ClientID. One of the two
// nodes that it tries is not the successor.
func TestSessionThatOnlyTheLogStillHas(t *testing.T) {
	for _, node := range []int{1, 2} {
		withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
			x := mqtt.Connect(t, c, 0, "x", mqtt.Expiry(1))
			x.Subscribe(1, "t")
			x.Disconnect()
			time.Sleep(900 * time.Millisecond)
			c.Cut(0, 1)
			c.Cut(0, 2)
			time.Sleep(200 * time.Millisecond)
			require.False(t, mqtt.Connect(t, c, node, "x", mqtt.Expiry(60)).Ack.SessionPresent)
		})
	}
}

// Guarantee 4: a node is cut off from the other nodes, but not from the shared store, and completes
// exchanges there. The other nodes get no answer from it, and send their messages to its successor.
// No subscriber gets a message twice without DUP.
func TestStoreIsReachedAndNodesAreNot(t *testing.T) {
	t.Run("QoS 2", func(t *testing.T) {
		withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
			sub := mqtt.Connect(t, c, 2, "sub", mqtt.Clean, mqtt.Expiry(3600))
			sub.Subscribe(2, "t")
			pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
			c.Cut(2, 0)
			c.Cut(2, 1)
			require.Equal(t, packets.Success, pub.Publish(2, "t", "m"))
			sub.ExpectNoMessage(time.Second)
			c.Heal()
			sub = mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(3600))
			require.Equal(t, "m", string(sub.Receive().Payload))
			sub.ExpectNoMessage(time.Second)
		})
	})
	// The client has gone away before the node was evicted, and all the store tells is that it has,
	// and that it wants nothing more.
	t.Run("QoS 1", func(t *testing.T) {
		withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
			sub := mqtt.Connect(t, c, 2, "sub", mqtt.Clean, mqtt.Expiry(3600))
			sub.Subscribe(1, "t")
			pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean, mqtt.Expiry(3600))
			c.Cut(2, 0)
			c.Cut(2, 1)
			p := &packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("m")}
			pub.Send(p)
			require.False(t, sub.Receive().Dup)
			sub.Disconnect()
			time.Sleep(6 * time.Second)
			c.Heal()
			sub = mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(3600))
			sub.ExpectNoMessage(time.Second)
			pub = mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(3600))
			p.Dup = true
			pub.Send(p)
			require.True(t, sub.Receive().Dup)
		})
	})
}

// Guarantee 4: all subscribers have a QoS 2 message, but the publisher's node cannot store the
// packet identifier in time, because the store does not respond to it. The publisher gets no answer
// and connects again, to each of the nodes. When it repeats the message, it gets an answer, and no
// subscriber gets the message twice.
func TestExchangeOutlivesAStoreThatStandsStill(t *testing.T) {
	for next := range 3 {
		t.Run(fmt.Sprint("goes on at node ", next), func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean, mqtt.Expiry(3600))
				sub.Subscribe(2, "t")
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean, mqtt.Expiry(3600))
				s.Hold(c.Node(0).Name)
				p := &packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("once")}
				pub.Send(p)
				require.Equal(t, "once", string(sub.Receive().Payload))
				pub.AwaitEnd()
				time.Sleep(3 * time.Second)
				s.Resume()
				time.Sleep(3 * time.Second)
				pub = mqtt.Connect(t, c, next, "pub", mqtt.Expiry(3600))
				require.True(t, pub.Ack.SessionPresent)
				p.Dup = true
				pub.Send(p)
				require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
				pub.Send(&packets.PubRel{PacketID: 7})
				mqtttest.Expect[*packets.PubComp](pub)
				sub.ExpectNoMessage(time.Second)
				p.Dup = false
				pub.Send(p)
				require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
				require.Equal(t, "once", string(sub.Receive().Payload),
					"another message with the identifier")
			})
		})
	}
}

// Guarantee 5: a node fails while the shared store is unavailable, so its successors cannot load
// its sessions. They continue to accept messages that do not concern these sessions. Messages for
// them, and the CONNECT of their clients, are refused within five seconds. When the store is
// available again, the sessions are there.
func TestSuccessorServesWithoutStore(t *testing.T) {
	for name, away := range map[string]func(s *clustertest.SharedStorage){
		"fails": func(s *clustertest.SharedStorage) { s.Fail(errors.New("connection refused")) },
		"hangs": func(s *clustertest.SharedStorage) { s.Hang() },
	} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				const quick, limit = 500 * time.Millisecond, 6 * time.Second
				var persistent []string
				for _, id := range []string{"a", "b", "c", "d"} { // each survivor takes over some
					x := mqtt.Connect(t, c, 0, id, mqtt.Clean, mqtt.Expiry(3600))
					x.Subscribe(2, "lasting/"+id)
					persistent = append(persistent, id)
				}
				mqtt.Connect(t, c, 0, "group", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "$share/g/group")
				mqtt.Connect(t, c, 0, "lost", mqtt.Clean).Subscribe(1, "free")
				var pubs, guests []*mqtttest.Client
				for node := 1; node < 3; node++ {
					pubs = append(pubs, mqtt.Connect(t, c, node, "pub", mqtt.Clean, func(p *packets.Connect) {
						p.ClientID += c.Node(node).Name
					}))
					guest := mqtt.Connect(t, c, node, "guest"+c.Node(node).Name, mqtt.Clean)
					guest.Subscribe(2, "free")
					guests = append(guests, guest)
				}
				for _, id := range persistent {
					require.Equal(t, packets.Success, pubs[0].Publish(2, "lasting/"+id, "before"))
				}
				away(s)
				c.Kill(0)
				time.Sleep(4 * time.Second) // the cluster notices
				post := func(pub *mqtttest.Client, topic string, limit time.Duration) packets.ReasonCode {
					t.Helper()
					began := time.Now()
					code := pub.Publish(1, topic, topic)
					require.Less(t, time.Since(began), limit, topic)
					return code
				}
				for _, pub := range pubs {
					require.Equal(t, packets.Success, post(pub, "free", limit))
				}
				// Each node gives up on the store at its own time. Until then a message for its
				// sessions waits, and may be delivered although it is refused.
				time.Sleep(5 * time.Second)
				for range 3 { // and from now on at once
					for _, pub := range pubs {
						require.Equal(t, packets.Success, post(pub, "free", quick))
						for _, id := range persistent {
							require.True(t, post(pub, "lasting/"+id, quick).IsError(), id)
						}
						require.True(t, post(pub, "group", quick).IsError(), "for a group")
					}
				}
				for _, guest := range guests {
					for range 8 {
						require.Equal(t, "free", string(guest.Receive().Payload))
					}
					guest.ExpectNoMessage(time.Second)
				}
				for node := 1; node < 3; node++ {
					began := time.Now()
					x := mqtt.Dial(t, c, node)
					mqtt.SendConnect(x, "a", mqtt.Expiry(3600))
					require.Equal(t, packets.ServerUnavailable,
						mqtttest.Expect[*packets.ConnAck](x).ReasonCode)
					require.Less(t, time.Since(began), limit)
				}
				s.Fail(nil)
				s.Resume()
				time.Sleep(3 * time.Second)
				for _, id := range persistent {
					require.Equal(t, packets.Success, post(pubs[1], "lasting/"+id, quick))
					x := mqtt.Connect(t, c, 2, id, mqtt.Expiry(3600))
					require.True(t, x.Ack.SessionPresent)
					require.Equal(t, "before", string(x.Receive().Payload))
					require.Equal(t, "lasting/"+id, string(x.Receive().Payload))
					x.ExpectNoMessage(time.Second)
				}
				require.Equal(t, packets.Success, post(pubs[0], "group", quick))
			})
		})
	}
}

// Guarantee 6: the node that writes the retained messages to the store cannot reach it any more,
// but all others can. One of them takes its place. Otherwise all retained messages would be
// refused, and clients with a will would wait for their CONNACK.
func TestMirrorWriterCannotReachTheStore(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		mirrorWriter := mirrorWriterOf(t, c, s)
		pub := mqtt.Connect(t, c, (mirrorWriter+1)%3, "pub", mqtt.Clean)
		s.Hold(c.Node(mirrorWriter).Name)
		require.False(t, pub.PublishRetained(1, "r", "0").IsError())
		for i := range 3 {
			began := time.Now()
			require.False(t, pub.PublishRetained(packets.QoS(1+i%2), "r", fmt.Sprint(i+1)).IsError())
			w := mqtt.Dial(t, c, (mirrorWriter+2)%3)
			mqtt.SendConnect(w, "will", mqtt.Clean, func(p *packets.Connect) {
				p.Will = &packets.Will{TopicName: "w", QoS: 1}
			})
			require.Equal(t, packets.Success, mqtttest.Expect[*packets.ConnAck](w).ReasonCode)
			require.Less(t, time.Since(began), time.Second)
		}
		s.Resume() // the old messages come late
		time.Sleep(5 * time.Second)
		restartAll(c)
		list, err := c.Node(mirrorWriter).Broker().Retained("r")
		require.NoError(t, err)
		require.Len(t, list, 1)
		require.Equal(t, "3", string(list[0].Payload))
	})
}

// mirrorWriterOf returns the node that writes the retained messages to the store.
func mirrorWriterOf(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) int {
	t.Helper()
	for node := range c.Nodes() {
		s.Hold(c.Node(node).Name)
		probe := mqtt.Connect(t, c, (node+1)%3, "probe", mqtt.Clean)
		probe.Send(&packets.Publish{
			TopicName: "probe", QoS: 1, PacketID: 1, Retain: true, Payload: []byte("1"),
		})
		_, err := probe.Read(time.Second)
		s.Resume()
		probe.Close()
		if err != nil {
			return node
		}
	}
	require.Fail(t, "nobody writes retained messages")
	return -1
}

// Guarantee 4: only the node that has a session cannot reach the store. The client can continue its
// session on another node.
func TestSessionLeavesANodeThatCannotReachTheStore(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		for node := range 3 {
			id := fmt.Sprint("x", node)
			x := mqtt.Connect(t, c, node, id, mqtt.Clean, mqtt.Expiry(3600))
			x.Subscribe(2, id)
			pub := mqtt.Connect(t, c, (node+1)%3, "pub", mqtt.Clean)
			x.Close()
			require.Equal(t, packets.Success, pub.Publish(2, id, "before"))
			s.Hold(c.Node(node).Name)
			require.True(t, pub.Publish(1, id, "refused").IsError())
			time.Sleep(5 * time.Second)
			x = mqtt.Connect(t, c, (node+2)%3, id, mqtt.Expiry(3600))
			require.True(t, x.Ack.SessionPresent)
			require.Equal(t, "before", string(x.Receive().Payload))
			for pub.Publish(1, id, "after").IsError() {
				time.Sleep(10 * time.Millisecond) // the old owner still gets it, and refuses it
			}
			receiveUntil(t, x, "after")
			x.Close()
			require.Equal(t, packets.Success, pub.Publish(1, id, "kept"))
			pub.Close()
			s.Resume()
			time.Sleep(5 * time.Second)
		}
		restartAll(c)
		for node := range 3 {
			x := mqtt.Connect(t, c, node, fmt.Sprint("x", node), mqtt.Expiry(3600))
			require.True(t, x.Ack.SessionPresent)
			receiveUntil(t, x, "kept")
			x.ExpectNoMessage(time.Second)
		}
	})
}

// receiveUntil receives messages up to the last one. Before that, messages may come that were
// refused after a wait.
func receiveUntil(t *testing.T, c *mqtttest.Client, last string) {
	t.Helper()
	for got := ""; got != last; {
		got = string(c.Receive().Payload)
		require.Contains(t, []string{"refused", "after", last}, got)
	}
}

// The store loses its data. The nodes also write the retained messages again whose topics start
// with '$', which the filter "#" does not match.
func TestStoreGetsAllRetainedMessagesAgain(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		require.False(t, pub.PublishRetained(1, "$app/x", "kept").IsError())
		time.Sleep(2 * time.Second)
		s.Empty()
		time.Sleep(5 * time.Second)
		restartAll(c)
		list, err := c.Node(1).Broker().Retained("$app/#")
		require.NoError(t, err)
		require.Len(t, list, 1)
	})
}

// Guarantee 4: a session ends while the store fails, and its node fails before it has deleted the
// session there. The session must not live again after a restart of all nodes.
func TestSessionThatEndedWhileTheStoreFailedIsOver(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Expiry(3600))
		x.Subscribe(1, "t")
		x.Disconnect()
		s.Fail(errors.New("connection refused"))
		mqtt.Connect(t, c, 0, "x", mqtt.Clean).Disconnect()
		time.Sleep(time.Second)
		c.Kill(0)
		time.Sleep(5 * time.Second)
		s.Fail(nil)
		c.Restart(0)
		time.Sleep(5 * time.Second)
		restartAll(c)
		require.False(t, mqtt.Connect(t, c, 1, "x").Ack.SessionPresent)
	})
}

// The store restarts with old data. Sessions that have ended since must not live again after a
// restart of all nodes.
func TestOldDataBringsNoSessionBack(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		for i, id := range []string{"over", "new", "lives"} {
			mqtt.Connect(t, c, i, id, mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "old")
		}
		time.Sleep(2 * time.Second)
		restore := s.Backup()
		mqtt.Connect(t, c, 0, "over", mqtt.Clean).Disconnect()
		mqtt.Connect(t, c, 0, "new", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "new")
		time.Sleep(2 * time.Second)
		restore()
		time.Sleep(5 * time.Second)
		restartAll(c)
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(1, "old", "old"))
		require.Equal(t, packets.Success, pub.Publish(1, "new", "new"))
		require.False(t, mqtt.Connect(t, c, 1, "over").Ack.SessionPresent)
		require.Equal(t, "new", string(mqtt.Connect(t, c, 2, "new").Receive().Payload))
		require.Equal(t, "old", string(mqtt.Connect(t, c, 2, "lives").Receive().Payload))
	})
}

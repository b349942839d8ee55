//go:build integration

package durability_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// [MQTT-3.3.1-1]: if a failed node may have sent a message to the client, the message is sent again
// with DUP. If no client can have received it, it is sent without DUP.
func TestDupAfterNodeLoss(t *testing.T) {
	for _, test := range []struct {
		name      string
		connected bool // when the node fails
		// the client has had the message, and acknowledged it, and the node could tell nobody
		taken bool
	}{
		{"away", false, false},
		{"connected", true, false},
		{"sent and acknowledged", true, true},
	} {
		for _, qos := range []packets.QoS{1, 2} {
			t.Run(fmt.Sprint(test.name, "/QoS ", qos), func(t *testing.T) {
				bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
					narrow := func(p *packets.Connect) {
						p.Properties.ReceiveMaximum = packets.Some[uint16](1)
					}
					sub := mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(600), narrow)
					sub.Subscribe(qos, "t")
					if !test.connected {
						sub.Disconnect()
					}
					pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
					for _, p := range mqtt.Numbered(2) {
						require.Equal(t, packets.Success, pub.Publish(qos, "t", p))
					}
					if test.taken {
						// what the node's client answers is heard of nowhere else
						c.Partition([]int{0, 1}, []int{2})
						m := sub.NextPublish()
						require.False(t, m.Dup)
						if qos == 1 {
							sub.Send(&packets.PubAck{PacketID: m.PacketID})
							require.False(t, sub.NextPublish().Dup)
						}
						time.Sleep(100 * time.Millisecond)
					}
					c.Kill(2)
					c.Heal()
					sub = mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600), narrow)
					require.True(t, sub.Ack.SessionPresent)
					require.Equal(t, packets.Success, pub.Publish(qos, "t", "later"))
					for _, want := range mqtt.Numbered(2) {
						m := sub.Receive()
						require.Equal(t, want, string(m.Payload))
						require.Equal(t, test.connected, m.Dup, "%s", want)
					}
					m := sub.Receive()
					require.Equal(t, "later", string(m.Payload))
					require.False(t, m.Dup, "it was published after the loss")
					sub.ExpectNoMessage(time.Second)
				})
			})
		}
	}
}

// [MQTT-3.3.1-1]: the failed node gave a QoS 1 message to its client and could tell nobody. When
// the publisher sends the message again, it comes with DUP, even if the successor of the session
// failed in the meantime, and if no other message has ever been in the session's queue.
func TestDupAfterChainOfLosses(t *testing.T) {
	bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Publisher, "sub", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		var rest []int
		for i := range c.Nodes() {
			if i != r.Publisher {
				rest = append(rest, i)
			}
		}
		c.Partition([]int{r.Publisher}, rest)
		x := begin(pub, "pub", "t")
		require.False(t, sub.Receive().Dup)
		c.Kill(r.Publisher)
		c.Heal()
		mqtt.Connect(t, c, r.Other, "pub", mqtt.Expiry(600)).Close()
		eventually(t, time.Second, "both sessions are adopted", func() bool { return sessionsOn(c, rest...) == 2 })
		sessions := func(i int) int { return c.Node(i).Broker().Metrics().Sessions }
		successor := slices.IndexFunc(rest, func(i int) bool { return i != r.Other && sessions(i) == 1 })
		if successor < 0 {
			require.Equal(t, 2, sessions(r.Other))
			successor = slices.Index(rest, r.Other)
		}
		c.Kill(rest[successor])
		at := rest[(successor+1)%len(rest)]
		x.again(t, c, at, true)
		sub = mqtt.Connect(t, c, at, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		m := sub.Receive()
		require.Equal(t, "once", string(m.Payload))
		require.True(t, m.Dup)
	})
}

// [MQTT-3.3.1-1]: a node gave a QoS 1 message to its client, who acknowledged it at once. Most of
// the time, no other node knows of that. The publisher has no answer from its own node, and sends
// the message again through another one. If the client gets the message a second time, it comes
// with DUP, whatever has become of the client's node.
func TestDupAfterAnyEndOfTheOwner(t *testing.T) {
	for how, ends := range map[string]func(c *clustertest.Cluster, owner int, sub *mqtttest.Client){
		"killed":  func(c *clustertest.Cluster, owner int, _ *mqtttest.Client) { c.Kill(owner) },
		"stopped": func(c *clustertest.Cluster, owner int, _ *mqtttest.Client) { c.Stop(owner) },
		"killed after the client has left": func(c *clustertest.Cluster, owner int, sub *mqtttest.Client) {
			sub.Disconnect()
			time.Sleep(100 * time.Millisecond)
			c.Kill(owner)
		},
	} {
		t.Run(how, func(t *testing.T) {
			bubble.Of(t, 5, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
				sub.Subscribe(1, "t")
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
				rest := []int{0, 1, 2, 3, 4}
				rest = slices.Delete(rest, r.Publisher, r.Publisher+1)
				bubble.Delay(c, r.Publisher, rest...)
				x := begin(pub, "pub", "t")
				require.False(t, sub.Receive().Dup)
				time.Sleep(100 * time.Millisecond)
				c.Partition([]int{r.Publisher}, rest)
				ends(c, r.Other, sub)
				x.again(t, c, r.Leader, true)
				sub = mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(600))
				require.True(t, sub.Ack.SessionPresent)
				later := mqtt.Connect(t, c, r.Leader, "later", mqtt.Clean)
				require.Equal(t, packets.Success, later.Publish(1, "t", "later"))
				m := sub.Receive()
				if string(m.Payload) != "later" {
					require.True(t, m.Dup)
					m = sub.Receive()
				}
				require.Equal(t, "later", string(m.Payload))
			})
		})
	}
}

// [MQTT-3.3.1-1]: a client connects while the node with its session has just been lost. It gets a
// message, and the node to which it has connected fails before it can tell anybody. The session of
// one client had failed over to that node, and the other had to move there.
func TestDupAfterAConnectionDuringALoss(t *testing.T) {
	for _, id := range []string{"sub0", "sub2"} {
		t.Run(id, func(t *testing.T) {
			bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Publisher, id, mqtt.Expiry(600))
				sub.Subscribe(1, "t")
				sub.Disconnect()
				pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(1, "t", "queued"))
				time.Sleep(time.Second)
				c.Kill(r.Publisher)
				c.Network().SetDelay(c.Node(r.Other).Name, c.Node(r.Leader).Name,
					20*time.Millisecond)
				sub = mqtt.Connect(t, c, r.Other, id, mqtt.Expiry(600))
				require.True(t, sub.Ack.SessionPresent)
				require.False(t, sub.NextPublish().Dup)
				c.Kill(r.Other)
				sub = mqtt.Connect(t, c, r.Leader, id, mqtt.Expiry(600))
				require.True(t, sub.Ack.SessionPresent)
				require.True(t, sub.Receive().Dup)
			})
		})
	}
}

// [MQTT-3.3.1-1]: a client connects again and gets a QoS 1 message that was queued for it. Its node
// fails before the shared store knows of the connection. The successor sends the message again,
// with DUP.
func TestDupAfterAConnectionThatTheStoreDoesNotKnow(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		queueForSub(t, c, 0, "t", 1)
		receiveUnknownToTheStore(t, c, s)
		c.Kill(0)
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		require.True(t, sub.Receive().Dup)
	})
}

// [MQTT-3.3.1-1]: the same, but all nodes lose their data, so nobody knows of the connection. The
// new cluster still sends the message with DUP, and so does the successor of its restorer.
func TestDupAfterAConnectionThatNobodyKnowsOf(t *testing.T) {
	for name, test := range longtest.SomeOf(t, 2, map[string]struct {
		owner     int
		filter    string
		qos       packets.QoS
		successor bool
	}{
		"QoS 1":                {0, "t", 1, false},
		"QoS 1 at a successor": {0, "t", 1, true},
		"QoS 1 in a group":     {0, "$share/g/t", 1, false},
		// A QoS 2 message waits for the store, unless it has come with the session.
		"QoS 2":                {2, "t", 2, false},
		"QoS 2 at a successor": {2, "t", 2, true},
	}) {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				queueForSub(t, c, test.owner, test.filter, test.qos)
				receiveUnknownToTheStore(t, c, s)
				defer s.Resume()
				loseAll(c, s)
				for i := 0; test.successor && i < c.Nodes(); i++ {
					c.Kill(i)
					time.Sleep(10 * time.Second)
					c.StartAgain(i)
					c.AwaitServing(i)
				}
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
				require.True(t, sub.Ack.SessionPresent)
				require.True(t, sub.Receive().Dup)
			})
		})
	}
}

// queueForSub queues a message at its owner for the client "sub", which is not connected.
func queueForSub(t *testing.T, c *clustertest.Cluster, owner int, filter string, qos packets.QoS) {
	t.Helper()
	sub := mqtt.Connect(t, c, owner, "sub", mqtt.Clean, mqtt.Expiry(600))
	sub.Subscribe(qos, filter)
	sub.Disconnect()
	pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
	require.Equal(t, packets.Success, pub.Publish(qos, "t", "queued"))
	time.Sleep(100 * time.Millisecond)
}

// receiveUnknownToTheStore lets the client "sub" connect to node 0 and get the queued message,
// which it does not acknowledge. The store still has the client as disconnected.
func receiveUnknownToTheStore(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
	t.Helper()
	s.Hold(c.Node(0).Name)
	sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
	require.True(t, sub.Ack.SessionPresent)
	require.False(t, sub.NextPublish().Dup)
	time.Sleep(100 * time.Millisecond)
}

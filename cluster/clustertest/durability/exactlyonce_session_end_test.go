//go:build integration

package durability_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: a subscriber has completed a QoS 2 message, but its node fails before the
// publisher's node knows that. Meanwhile the publisher's session has ended. The subscriber must not
// get the message again from the successor.
func TestPublishersSessionEndsBeforeTheSubscribersNodeIsLost(t *testing.T) {
	type ending func(t *testing.T, c *clustertest.Cluster, node int, pub *mqtttest.Client)
	for name, end := range map[string]ending{
		"stays": func(*testing.T, *clustertest.Cluster, int, *mqtttest.Client) {},
		"clean start": func(t *testing.T, c *clustertest.Cluster, node int, pub *mqtttest.Client) {
			pub.Close()
			mqtt.Connect(t, c, node, "pub", mqtt.Clean)
		},
		"ends": func(_ *testing.T, _ *clustertest.Cluster, _ int, pub *mqtttest.Client) {
			pub.Send(&packets.Disconnect{Properties: packets.Properties{
				SessionExpiryInterval: packets.Some(uint32(0)),
			}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(3600))
				sub.Subscribe(2, "t")
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(3600))
				bubble.Delay(c, r.Publisher, r.Other)
				pub.Send(&packets.Publish{
					TopicName: "t", QoS: 2, PacketID: 1, Payload: []byte("once"),
				})
				require.Equal(t, "once", string(sub.Receive().Payload))
				end(t, c, r.Publisher, pub)
				time.Sleep(100 * time.Millisecond)
				c.Kill(r.Other)
				sub.Close()
				time.Sleep(10 * time.Second)
				sub = mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(3600))
				require.True(t, sub.Ack.SessionPresent)
				sub.ExpectNoMessage(5 * time.Second)
			})
		})
	}
}

// Guarantee 5: a client starts a new session while its last QoS 2 message is on its way to another
// node. Its next message has the same packet identifier, as after a restart of the client, and does
// not arrive before the connection breaks. The client sends it again. The subscriber must get it.
func TestFirstMessageOfANewSessionArrives(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(3600))
		sub.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean, mqtt.Expiry(3600))
		time.Sleep(200 * time.Millisecond)
		late := func(d time.Duration) {
			c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Other).Name, d)
		}
		late(300 * time.Millisecond) // a lost packet, which TCP sends again
		pub.Send(&packets.Publish{
			TopicName: "t", QoS: 2, PacketID: 1, Payload: []byte("old"),
		})
		time.Sleep(time.Millisecond)
		late(0)
		pub.Close()
		// the client has restarted
		pub = mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean, mqtt.Expiry(3600))
		require.Equal(t, "old", string(sub.Receive().Payload))
		time.Sleep(time.Second)

		pub.Close() // before the broker has read the first PUBLISH with "new"
		pub = mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(3600))
		require.True(t, pub.Ack.SessionPresent)
		pub.Send(&packets.Publish{
			TopicName: "t", QoS: 2, PacketID: 1, Dup: true, Payload: []byte("new"),
		})
		require.False(t, mqtttest.Expect[*packets.PubRec](pub).ReasonCode.IsError())
		require.Equal(t, "new", string(sub.Receive().Payload))
	})
}

// A client sends a QoS 2 message and ends its session at once. While the message is still on its
// way to another node, it connects again, to another node.
func TestConnectElsewhereJustAfterTheSessionHasEnded(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(3600))
		sub.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(3600))
		bubble.Delay(c, r.Publisher, r.Other)
		pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 1, Payload: []byte("once")})
		pub.Send(&packets.Disconnect{Properties: packets.Properties{
			SessionExpiryInterval: packets.Some(uint32(0)),
		}})
		time.Sleep(100 * time.Millisecond)
		again := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(3600))
		require.False(t, again.Ack.SessionPresent)
	})
}

// Guarantee 5: the node of a publisher fails when the subscriber has the message. The publisher
// resumes its session with a Session Expiry Interval of 0, on the successor or on another node, and
// sends the message again. The subscriber does not get it twice. When the client has a new session,
// its messages with the same packet identifier arrive, even if the first attempt was lost on the
// way.
func TestPublisherResumesASessionThatEndsWithTheConnection(t *testing.T) {
	for _, at := range []string{"other", "leader"} {
		t.Run(at, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				to := map[string]int{"other": r.Other, "leader": r.Leader}[at]
				sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
				sub.Subscribe(2, "t")
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
				bubble.Delay(c, r.Publisher, r.Other, r.Leader)
				x := begin(pub, "pub", "t")
				require.Equal(t, "once", string(sub.Receive().Payload))
				c.Kill(r.Publisher)

				pub = mqtt.Connect(t, c, to, "pub", mqtt.Expiry(0))
				require.True(t, pub.Ack.SessionPresent)
				x.p.Dup = true
				pub.Send(x.p)
				x.finish(pub)
				sub.ExpectNoMessage(time.Second)
				x.p.Dup = false
				x.p.Payload = []byte("next")
				pub.Send(x.p)
				x.finish(pub)
				require.Equal(t, "next", string(sub.Receive().Payload))

				pub.Close()
				pub = mqtt.Connect(t, c, to, "pub", mqtt.Expiry(600))
				require.False(t, pub.Ack.SessionPresent)
				pub.Close()
				pub = mqtt.Connect(t, c, to, "pub", mqtt.Expiry(600))
				require.True(t, pub.Ack.SessionPresent)
				pub.Send(&packets.Publish{
					TopicName: "t", QoS: 2, PacketID: 7, Dup: true, Payload: []byte("new"),
				})
				require.Equal(t, "new", string(sub.Receive().Payload))
			})
		})
	}
}

// The same for the subscriber: it has the message, and resumes its session for the last time before
// the publisher sends the message again.
func TestSubscriberResumesASessionThatEndsWithTheConnection(t *testing.T) {
	for name, expiry := range map[string]uint32{"control": 600, "zero": 0} {
		for where, same := range map[string]bool{"same node": true, "moves": false} {
			t.Run(name+" "+where, func(t *testing.T) {
				bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
					r := bubble.RolesOf(t, c)
					sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
					sub.Subscribe(2, "t")
					pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
					bubble.Delay(c, r.Publisher, r.Other, r.Leader)
					x := begin(pub, "pub", "t")
					require.Equal(t, "once", string(sub.Receive().Payload))
					c.Kill(r.Publisher)
					to := r.Leader
					if same {
						to = r.Other
					}
					sub = mqtt.Connect(t, c, to, "sub", mqtt.Expiry(expiry))
					require.True(t, sub.Ack.SessionPresent)
					x.again(t, c, r.Leader, true)
					sub.ExpectNoMessage(time.Second)
				})
			})
		}
	}
}

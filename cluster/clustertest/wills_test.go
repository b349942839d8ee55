package clustertest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// Each will is delivered once to every subscriber on all nodes, at every QoS, also if the node
// of the client has crashed.
func TestWillsReachEachSubscriberOnce(t *testing.T) {
	for _, qos := range []packets.QoS{0, 1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				subs := make([]*mqtt.Client, 2)
				for i := range subs {
					subs[i] = mqtt.Connect(t, c, i, fmt.Sprint("sub", i), mqtt.Clean)
					subs[i].Subscribe(2, "will/#")
				}
				mqtt.Connect(t, c, 2, "breaks", mqtt.Clean,
					mqtt.Will("will/breaks", "1", qos, 0)).Drop()
				left := mqtt.Connect(t, c, 2, "leaves", mqtt.Clean,
					mqtt.Will("will/leaves", "2", qos, 0))
				left.Leave()
				mqtt.Connect(t, c, 2, "crashes", mqtt.Clean, mqtt.Will("will/crashes", "3", qos, 0))
				mqtt.Connect(t, c, 2, "waits", mqtt.Expiry(600),
					mqtt.Will("will/waits", "4", qos, 30))
				mqtt.Connect(t, c, 2, "returns", mqtt.Expiry(600),
					mqtt.Will("will/returns", "5", qos, 30))
				for _, s := range subs {
					require.Equal(t, "will/breaks", s.Receive().TopicName)
				}
				// This time is virtual. The nodes exchange in the background that the will was
				// published.
				time.Sleep(time.Second)
				c.Kill(2)
				for _, s := range subs {
					require.Equal(t, "will/crashes", s.Receive().TopicName)
				}
				mqtt.Connect(t, c, 0, "returns", mqtt.Expiry(600))
				time.Sleep(10 * time.Second)
				for _, s := range subs {
					s.Silent(time.Millisecond)
				}
				time.Sleep(20 * time.Second)
				for _, s := range subs {
					m := s.Receive()
					require.Equal(t, "will/waits", m.TopicName)
					require.Equal(t, qos, m.QoS)
				}
				// This is longer than the delay of the will of the client that has returned.
				time.Sleep(40 * time.Second)
				for _, s := range subs {
					s.Silent(time.Millisecond)
				}
			})
		})
	}
}

// nameAuthorizer accepts everyone, and allows clients to publish below their user name.
type nameAuthorizer struct{}

// The wills of a crashed node are published with the rights of their clients.
func TestWillsOfLostNodesAreAuthorized(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		sub.Subscribe(1, "#")
		as := func(p *packets.Connect) { p.UserName = packets.Some("ann") }
		mqtt.Connect(t, c, 2, "one", mqtt.Clean, as, mqtt.Will("ann/will", "1", 1, 0))
		mqtt.Connect(t, c, 2, "two", mqtt.Clean, as, mqtt.Will("bob/will", "2", 1, 0))
		c.Kill(2)
		require.Equal(t, "ann/will", sub.Receive().TopicName)
		sub.Silent(time.Minute)
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(nameAuthorizer{})}
	}))
}

// Wills are also published if their node returns before it was declared lost.
func TestWillsOfAQuickRestart(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		sub.Subscribe(1, "will")
		mqtt.Connect(t, c, 2, "crashes", mqtt.Clean, mqtt.Will("will", "x", 1, 0))
		c.Kill(2)
		c.Restart(2)
		require.Equal(t, "x", string(sub.Receive().Payload))
		sub.Silent(time.Minute)
	}, clustertest.WithDisk())
}

// [MQTT-3.14.4-3]: when the broker closes the connection after a DISCONNECT, the other nodes know
// that the will is void, even if the links between the nodes are slow.
func TestWillIsVoidWhenTheConnectionIsClosed(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Clean)
		sub.Subscribe(1, "will")
		leaves := mqtt.Connect(t, c, r.Other, "leaves", mqtt.Clean, mqtt.Will("will", "x", 1, 0))
		c.Cut(r.Other, r.Leader)
		time.AfterFunc(100*time.Millisecond, c.Heal)
		leaves.Leave()
		c.Kill(r.Other)
		sub.Silent(10 * time.Second)
	})
}

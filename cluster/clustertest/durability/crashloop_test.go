package durability_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: a message is on its way to a node that crashes again and again, each time just after
// it has joined the cluster and before it has accepted the message.
func TestMessageOutlivesACrashLoop(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		home := c.Node(r.Other).Name
		incarnation := func() uint64 {
			for _, n := range c.Node(r.Publisher).Status().Nodes {
				if n.Name == home {
					return n.Incarnation
				}
			}
			return 0
		}
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		sub.Leave()
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		c.Kill(r.Other)
		pub.Send(&packets.Publish{TopicName: "t", Payload: []byte("once"), QoS: 1, PacketID: 1})
		for range fsm.MaxFailures + 3 {
			before := incarnation()
			require.NotZero(t, before)
			c.StartAgain(r.Other)
			for incarnation() == before {
				time.Sleep(time.Millisecond)
			}
			c.Kill(r.Other)
		}
		c.StartAgain(r.Other)
		require.Equal(t, packets.Success, mqtt.Expect[*packets.PubAck](pub).ReasonCode)
		sub = mqtt.Connect(t, c, r.Publisher, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		mqtt.Once(sub)
	}, clustertest.WithDisk())
}

package durability_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// [MQTT-4.6.0-5]: the home of a session cannot reach the shared store, and refuses a message. The
// session moves, and the publisher sends a second message before its node has heard of the refusal.
// The publisher sends both again, and the subscriber gets the first one first.
func TestNextHomeAcceptsNothingBehindARefusal(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		x := mqtt.Connect(t, c, r.Other, "x", mqtt.Expiry(3600))
		x.Subscribe(1, "t")
		x.Leave()
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		s.Hold(c.Node(r.Other).Name)
		defer s.Resume()
		require.True(t, pub.Post("t", "0", 1, false).IsError()) // after 5 s; its entry remains
		bubble.Delay(c, r.Publisher, r.Other)
		send := func(id uint16, payload string) {
			pub.Send(&packets.Publish{
				TopicName: "t", QoS: 1, PacketID: id, Payload: []byte(payload),
			})
			time.Sleep(100 * time.Millisecond)
		}
		send(501, "1")
		x = mqtt.Dial(t, c, r.Leader)
		x.SendConnect("x", mqtt.Expiry(3600))
		time.Sleep(200 * time.Millisecond)
		send(502, "2")
		require.True(t, mqtt.Expect[*packets.ConnAck](x).SessionPresent)
		for range 2 {
			require.True(t, mqtt.Expect[*packets.PubAck](pub).ReasonCode.IsError())
		}
		time.Sleep(2 * time.Second) // until the route to the last home is gone
		for _, payload := range []string{"1", "2"} {
			require.Equal(t, packets.Success, pub.Post("t", payload, 1, false))
		}
		for _, payload := range []string{"0", "1", "2"} {
			require.Equal(t, payload, string(x.Receive().Payload))
		}
		x.Silent(time.Second)
	})
}

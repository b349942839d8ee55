package durability_test

import (
	"fmt"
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

// [MQTT-4.6.0-5]: a QoS 2 message is on its way to a lost node when its series breaks, so the heir
// refuses it. The publisher has connected again meanwhile, and has sent a second message behind the
// repetition of the first one. The subscriber gets the first one first.
func TestNextConnectionWaitsForAnUnansweredMessage(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		lost := r.Publisher
		for topic, node := range map[string]int{"t": lost, "u": r.Other} {
			sub := mqtt.Connect(t, c, node, topic, mqtt.Expiry(3600))
			sub.Subscribe(2, topic)
			sub.Leave()
		}
		pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(3600))
		send := func(topic string, qos packets.QoS, id uint16, dup bool) {
			pub.Send(&packets.Publish{
				TopicName: topic, QoS: qos, PacketID: id, Dup: dup, Payload: fmt.Append(nil, id),
			})
			time.Sleep(50 * time.Millisecond)
		}
		s.Hold(c.Node(r.Other).Name)
		require.True(t, pub.Post("u", "", 1, false).IsError()) // after 5 s
		c.Kill(lost)
		send("t", 2, 501, false)
		send("u", 1, 600, false) // refused at once
		s.Resume()
		pub = mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(3600))
		send("t", 2, 501, true)
		send("t", 2, 502, false)
		pub.Closed()
		pub = mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(3600))
		send("t", 2, 501, true)
		send("t", 2, 502, true)
		sub := mqtt.Connect(t, c, r.Leader, "t", mqtt.Expiry(3600))
		for _, payload := range []string{"501", "502"} {
			require.Equal(t, payload, string(sub.Receive().Payload))
		}
		sub.Silent(time.Second)
	})
}

// A node learns of a broken series later than the node of its publisher, and so forgets it later.
// It must not refuse a message for that reason when the store has long been working again.
func TestPublisherBeginsANewSeriesAfterALongPause(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		x := mqtt.Connect(t, c, 1, "x", mqtt.Expiry(3600))
		x.Subscribe(1, "t")
		x.Leave()
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		s.Hold(c.Node(1).Name)
		require.True(t, pub.Post("t", "waits", 1, false).IsError())
		require.True(t, pub.Post("t", "refused", 1, false).IsError())
		s.Resume()
		time.Sleep(40 * time.Second)
		mqtt.Connect(t, c, 2, "x", mqtt.Expiry(3600)) // node 1 tells node 2 of the series
		time.Sleep(30 * time.Second)
		require.Equal(t, packets.Success, pub.Post("t", "later", 1, false))
	})
}

package clustertest_test

import (
	"fmt"
	"slices"
	"sync"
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

// sendTogether sends QoS 1 messages in one write, with the payloads and packet identifiers 1, 2…
func sendTogether(t *testing.T, pub *mqtttest.Client, topics ...string) {
	t.Helper()
	var b []byte
	for i, topic := range topics {
		var err error
		b, err = (&packets.Publish{
			TopicName: topic, QoS: 1, PacketID: uint16(i + 1), Payload: fmt.Append(nil, i+1),
		}).Append(b, packets.V5)
		require.NoError(t, err)
	}
	_, err := pub.Conn.Write(b)
	require.NoError(t, err)
}

// TestMessagesThatArriveTogetherAreAnsweredInOrder checks [MQTT-4.6.0-2] for messages that go to
// other nodes, to subscribers on the same node, and to nobody.
func TestMessagesThatArriveTogetherAreAnsweredInOrder(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		topics := []string{
			"far", "far", "far", "near", "far", "nowhere", "farther", "farther", "far", "far",
			"both", "far", "near", "near", "far",
		}
		far := mqtt.Connect(t, c, 1, "far", mqtt.Clean)
		farther := mqtt.Connect(t, c, 2, "farther", mqtt.Clean)
		near := mqtt.Connect(t, c, 0, "near", mqtt.Clean)
		far.Subscribe(1, "far", "both")
		farther.Subscribe(1, "farther", "both")
		near.Subscribe(1, "near")
		sendTogether(t, pub, topics...)
		for i, topic := range topics {
			ack := mqtttest.Expect[*packets.PubAck](pub)
			require.Equal(t, uint16(i+1), ack.PacketID)
			want := packets.Success
			if topic == "nowhere" {
				want = packets.NoMatchingSubscribers
			}
			require.Equal(t, want, ack.ReasonCode, topic)
		}
		for i, topic := range topics {
			if topic == "far" || topic == "both" {
				require.Equal(t, fmt.Sprint(i+1), string(far.Receive().Payload))
			}
		}
	})
}

// TestReceiveMaximumOfMessagesThatArriveTogether checks [MQTT-3.3.4-9] for messages that another
// node has not accepted yet.
func TestReceiveMaximumOfMessagesThatArriveTogether(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		for range 2 {
			sendTogether(t, pub, "t", "t", "t", "t")
			for i := range 4 {
				require.Equal(t, uint16(i+1), mqtttest.Expect[*packets.PubAck](pub).PacketID)
			}
		}
		c.Network().SetDelay("c01", "c02", 100*time.Millisecond)
		sendTogether(t, pub, "t", "t", "t", "t", "t")
		d := pub.AwaitEnd()
		require.NotNil(t, d)
		require.Equal(t, packets.ReceiveMaximumExceeded, d.ReasonCode)
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{ReceiveMaximum: 4}),
			shoal.WithStrictReceiveMaximum(),
		}
	}))
}

// MQTT.js and the bridge of mosquitto ignore the Receive Maximum. By default the node stops reading
// from such a client while it owes too many acknowledgements, and loses nothing.
func TestClientThatIgnoresTheReceiveMaximumIsSlowedDown(t *testing.T) {
	const count = 5000
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		pub, sub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean), mqtt.Connect(t, c, 1, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		c.Network().SetDelay("c01", "c02", 100*time.Millisecond)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { sendTogether(t, pub, slices.Repeat([]string{"t"}, count)...) })
		for i := range count {
			ack := mqtttest.Expect[*packets.PubAck](pub)
			require.Equal(t, packets.PubAck{PacketID: uint16(i + 1)}, *ack)
		}
		for i := range count {
			require.Equal(t, fmt.Sprint(i+1), string(sub.Receive().Payload))
		}
	})
}

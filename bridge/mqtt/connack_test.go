package mqtt_test

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// scripted starts a bridge to a broker that the test plays. accept answers the next CONNECT.
func scripted(t *testing.T, in ...mqtt.Rule) (b *shoal.Broker,
	accept func(*packets.ConnAck) *mqtttest.Client,
) {
	t.Helper()
	conns := make(chan net.Conn)
	b = bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"test"}, ClientID: "bridge", Out: []mqtt.Rule{{Filter: "out/#"}}, In: in,
		Dial: func(ctx context.Context, _ string) (net.Conn, error) {
			near, far := net.Pipe()
			select {
			case conns <- far:
				return near, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		},
	}))
	return b, func(ack *packets.ConnAck) *mqtttest.Client {
		c := mqtttest.New(t, <-conns, packets.V5)
		mqtttest.Expect[*packets.Connect](c)
		c.Send(ack)
		return c
	}
}

// subscribed answers a SUBSCRIBE, and returns its filters.
func subscribed(c *mqtttest.Client) (filters []string) {
	p := mqtttest.Expect[*packets.Subscribe](c)
	ack := &packets.SubAck{PacketID: p.PacketID}
	for _, s := range p.Subscriptions {
		filters = append(filters, s.TopicFilter)
		ack.ReasonCodes = append(ack.ReasonCodes, 2)
	}
	c.Send(ack)
	return filters
}

func TestSubscriptionsFollowTheConnAck(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 60)
	_, accept := scripted(t, mqtt.Rule{Filter: "a/#"}, mqtt.Rule{Filter: long + "1"},
		mqtt.Rule{Filter: long + "2"}, mqtt.Rule{Filter: long + long})
	ack := new(packets.ConnAck)
	ack.Properties.WildcardSubscriptionAvailable = packets.Some(byte(0))
	ack.Properties.MaximumPacketSize = packets.Some(uint32(100))
	c := accept(ack)
	require.Equal(t, []string{long + "1"}, subscribed(c))
	require.Equal(t, []string{long + "2"}, subscribed(c))
	c.Close()
}

// If the other broker has lost the session, it uses the same packet identifiers for new messages
// [MQTT-3.2.2-5].
func TestSessionNotPresent(t *testing.T) {
	t.Parallel()
	b, accept := scripted(t, mqtt.Rule{Filter: "in"})
	sub, err := b.Subscribe(t.Context(), []string{"in"}, shoal.SubscribeOptions{QoS: 2})
	require.NoError(t, err)
	for range 2 {
		c := accept(new(packets.ConnAck))
		subscribed(c)
		c.Send(&packets.Publish{TopicName: "in", QoS: 2, PacketID: 1})
		mqtttest.Expect[*packets.PubRec](c)
		c.Close()
	}
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "in", Payload: []byte("end")}))
	for range 2 {
		m, err := sub.Next(t.Context())
		require.NoError(t, err)
		require.Empty(t, m.Payload)
	}
}

//go:build integration

package durability_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// withholdSeven is a DeliverInterceptor that refuses the payload "7".
type withholdSeven struct{}

func (withholdSeven) InterceptDeliver(_ context.Context, e *shoal.DeliverEvent) error {
	if string(e.Message.Payload) == "7" {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

// QoS 0 messages wait for an offline client like others: beyond its memory, through the failure of
// its node and a move, and in their order. They come with QoS 0, and only once.
func TestQueuedQoS0(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		leaveSubscribed(t, c, 0, "sub", 1, "t")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		qos := func(i int) packets.QoS { return packets.QoS(i % 5 / 4) }
		publish := func(from, to int) {
			for i := from; i < to; i++ {
				pub.Publish(qos(i), "t", strconv.Itoa(i))
			}
			time.Sleep(time.Second)
		}
		publish(0, 40)
		c.Kill(0)
		time.Sleep(10 * time.Second)
		publish(40, 50)
		sub := mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600), func(p *packets.Connect) {
			p.Properties.ReceiveMaximum = packets.Some(uint16(1))
		})
		publish(50, 60) // while the client has not acknowledged the first message of QoS 1
		for i := range 60 {
			if i != 7 {
				p := sub.Receive()
				require.Equal(t, strconv.Itoa(i), string(p.Payload))
				require.Equal(t, qos(i), p.QoS)
			}
		}
		sub.Disconnect()
		mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(3600)).ExpectNoMessage(time.Second)
	}, clustertest.WithDisk(), clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithQueuedQoS0(), tinyWindow, shoal.WithHook(withholdSeven{}),
		}
	}))
}

package clustertest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// bounds has the limits that must apply on whichever node a message arrives, and wherever the
// session was before. For connections and rates, each node counts its own clients.
var bounds = []struct {
	name  string
	opts  []shoal.Option
	holds func(t *testing.T, c *clustertest.Cluster)
}{
	{"open connections", []shoal.Option{shoal.WithConnectionLimits(shoal.ConnectionLimits{
		Principal: shoal.ConnectionLimit{Open: 1},
	})}, func(t *testing.T, c *clustertest.Cluster) {
		for node := range c.Nodes() {
			mqtt.Connect(t, c, node, "a"+c.Node(node).Name, mqtt.Clean, user)
			require.Equal(t, packets.QuotaExceeded,
				refused(t, c, node, "b"+c.Node(node).Name, mqtt.Clean, user))
		}
	}},
	{"rate of messages", []shoal.Option{shoal.WithRateLimits(shoal.RateLimits{
		Client: shoal.RateLimit{
			MessagesPerSecond: 0.001, MessagesBurst: 1, Action: shoal.RateRefuse,
		},
	})}, func(t *testing.T, c *clustertest.Cluster) {
		for node := range c.Nodes() {
			cl := mqtt.Connect(t, c, node, "fast", mqtt.Clean)
			cl.Publish(1, "t", "m")
			require.Equal(t, packets.QuotaExceeded, cl.Publish(1, "t", "m"))
		}
	}},
	{"subscriptions of a session that has moved", []shoal.Option{
		shoal.WithLimits(shoal.Limits{Subscriptions: 2}),
	}, func(t *testing.T, c *clustertest.Cluster) {
		cl := mqtt.Connect(t, c, 0, "roams", mqtt.Expiry(600))
		cl.Subscribe(1, "a", "b")
		cl.Close()
		cl = mqtt.Connect(t, c, 1, "roams", mqtt.Expiry(600))
		require.Equal(t, packets.QuotaExceeded, subscribing(cl, "c"))
		cl.Close()
		c.Kill(1)
		cl = mqtt.Connect(t, c, 2, "roams", mqtt.Expiry(600))
		require.Equal(t, packets.QuotaExceeded, subscribing(cl, "c"))
	}},
	{"subscriptions and sessions in total, with those that came from elsewhere", []shoal.Option{
		shoal.WithTotalLimits(shoal.TotalLimits{Subscriptions: 2, Sessions: 1}),
	}, func(t *testing.T, c *clustertest.Cluster) {
		cl := mqtt.Connect(t, c, 0, "roams", mqtt.Expiry(600))
		cl.Subscribe(1, "a", "b")
		cl.Close()
		cl = mqtt.Connect(t, c, 1, "roams", mqtt.Expiry(600))
		require.Equal(t, packets.QuotaExceeded, subscribing(cl, "c"))
		require.Equal(t, packets.QuotaExceeded, refused(t, c, 1, "other", mqtt.Clean))
		synctest.Wait()
		mqtt.Connect(t, c, 0, "other", mqtt.Clean).Subscribe(1, "c", "d") // it has left room there
	}},
	{"retained messages in total", []shoal.Option{
		shoal.WithTotalLimits(shoal.TotalLimits{RetainedMessages: 1}),
	}, func(t *testing.T, c *clustertest.Cluster) {
		require.False(t, mqtt.Connect(t, c, 0, "a", mqtt.Clean).PublishRetained(1, "a", "m").IsError())
		require.Equal(t, packets.QuotaExceeded,
			mqtt.Connect(t, c, 1, "b", mqtt.Clean).PublishRetained(1, "b", "m"))
	}},
	{"queue of a session that is filled from elsewhere, and moves", []shoal.Option{
		shoal.WithLimits(shoal.Limits{QueuedMessages: 3}),
	}, func(t *testing.T, c *clustertest.Cluster) {
		cl := mqtt.Connect(t, c, 0, "away", mqtt.Expiry(600))
		cl.Subscribe(1, "t")
		cl.Close()
		synctest.Wait() // the queue of a connected client may exceed the limit for a moment
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		for range 5 {
			pub.Publish(1, "t", "m")
		}
		c.Kill(0)
		for range 5 {
			pub.Publish(1, "t", "m")
		}
		require.Equal(t, 3, mqtt.Connect(t, c, 2, "away", mqtt.Expiry(600)).Count(time.Second))
	}},
	{"queued bytes in total", []shoal.Option{
		shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 10 << 10}),
	}, func(t *testing.T, c *clustertest.Cluster) {
		cl := mqtt.Connect(t, c, 0, "away", mqtt.Expiry(600))
		cl.Subscribe(1, "t")
		cl.Close()
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		for range 20 {
			pub.Publish(1, "t", string(make([]byte, 1<<10)))
		}
		synctest.Wait()
		require.NotZero(t, c.Node(0).Broker().Metrics().Dropped[shoal.DropBrokerFull])
		require.Less(t, mqtt.Connect(t, c, 2, "away", mqtt.Expiry(600)).Count(time.Second), 10)
	}},
	{"packet size of the subscriber", nil, func(t *testing.T, c *clustertest.Cluster) {
		cl := mqtt.Connect(t, c, 0, "small", mqtt.Clean, func(p *packets.Connect) {
			p.Properties.MaximumPacketSize = packets.Some(uint32(100))
		})
		cl.Subscribe(1, "t")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		pub.Publish(0, "t", string(make([]byte, 100)))
		pub.Publish(1, "t", string(make([]byte, 100)))
		pub.Publish(1, "t", "once")
		mqtt.Once(cl)
	}},
}

// TestBoundsHoldAcrossNodes checks that no limit can be exceeded by using another node.
func TestBoundsHoldAcrossNodes(t *testing.T) {
	for _, bound := range bounds {
		t.Run(bound.name, func(t *testing.T) {
			bubble.In(t, bound.holds, clustertest.WithBroker(func(int) []shoal.Option {
				return append([]shoal.Option{shoal.WithAnonymous()}, bound.opts...)
			}))
		})
	}
}

func user(p *packets.Connect) { p.UserName = packets.Some("somebody") }

// refused returns the reason code of a refused CONNECT.
func refused(t *testing.T, c *clustertest.Cluster, node int, id string,
	opts ...mqtt.ConnectOption,
) packets.ReasonCode {
	cl := mqtt.Dial(t, c, node)
	mqtt.SendConnect(cl, id, opts...)
	return mqtttest.Expect[*packets.ConnAck](cl).ReasonCode
}

// subscribing returns the reason code for a SUBSCRIBE.
func subscribing(cl *mqtttest.Client, filter string) packets.ReasonCode {
	cl.Send(&packets.Subscribe{
		PacketID: 999, Subscriptions: []packets.Subscription{{TopicFilter: filter}},
	})
	return mqtttest.Expect[*packets.SubAck](cl).ReasonCodes[0]
}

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

// TestPublishersOnOtherNodesWaitForASubscriberThatGetsOn checks that publishers are slowed down for
// a subscriber with a full queue on another node, that no message is lost, and that others who
// publish to that node do not wait.
func TestPublishersOnOtherNodesWaitForASubscriberThatGetsOn(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		const publishers, each, limit = 10, 100, 100
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		other := mqtt.Connect(t, c, 0, "other", mqtt.Clean)
		other.Subscribe(1, "other")
		got := make(chan int, 1)
		go func() {
			n := 0
			for ; n < publishers*each; n++ {
				p, err := sub.Read(10 * time.Second)
				if err != nil {
					break
				}
				m, ok := p.(*packets.Publish)
				if !ok {
					break
				}
				time.Sleep(5 * time.Millisecond)
				sub.Send(&packets.PubAck{PacketID: m.PacketID})
			}
			got <- n
		}()
		began := time.Now()
		took := make(chan time.Duration, publishers)
		for i := range publishers {
			pub := mqtt.Connect(t, c, 1+i%2, fmt.Sprint("pub", i), mqtt.Clean)
			go func() {
				for range each {
					pub.Publish(1, "t", "m")
				}
				took <- time.Since(began)
			}()
		}
		bystander := mqtt.Connect(t, c, 1, "bystander", mqtt.Clean)
		longest := time.Duration(0)
		for len(took) < publishers {
			sent := time.Now()
			require.Equal(t, packets.Success, bystander.Publish(1, "other", "m"))
			longest = max(longest, time.Since(sent))
			other.Receive()
			time.Sleep(20 * time.Millisecond)
		}
		// Messages that use the same link as those of slowed publishers may be delayed by
		// longestDrain.
		require.LessOrEqual(t, longest, 100*time.Millisecond,
			"a publisher who has nothing to do with the full queue waited")
		require.Equal(t, publishers*each, <-got)
		require.GreaterOrEqual(t, time.Since(began), (publishers*each-2*limit)*5*time.Millisecond)
		require.Zero(t, c.Node(0).Broker().Metrics().Dropped[shoal.DropQueueFull])
		require.NotZero(t, c.Node(1).Broker().Metrics().MessagesHeldBack)
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(),
			shoal.WithLimits(shoal.Limits{QueuedMessages: 100, InFlight: 20}),
		}
	}))
}

//go:build integration

package durability_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/shards"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// insist publishes one message of QoS 1 to each topic in a single write. On each of ten connections
// it repeats those that have not been accepted. It returns the topics that never were.
func insist(t *testing.T, c *clustertest.Cluster, node int, v packets.Version, topics ...string,
) []string {
	t.Helper()
	for range 10 {
		pub := mqtttest.New(t, c.Dial(t, node), v)
		pub.Connect(&packets.Connect{ProtocolVersion: v, ClientID: "pub", CleanStart: true})
		var all []byte
		for i, topic := range topics {
			var err error
			p := &packets.Publish{TopicName: topic, QoS: 1, PacketID: uint16(i + 1)}
			all, err = packets.Append(all, p, v)
			require.NoError(t, err)
		}
		pub.SendRaw(all)
		for range topics {
			p, err := pub.Read(time.Second)
			if err != nil { // the connection has ended, or the message is held
				break
			}
			if answer, ok := p.(*packets.PubAck); ok && !answer.ReasonCode.IsError() {
				topics[answer.PacketID-1] = ""
			}
		}
		topics = slices.DeleteFunc(topics, func(topic string) bool { return topic == "" })
		pub.Close()
	}
	return topics
}

// A message that was accepted is acknowledged, although the connection ends because of another one.
// Otherwise its subscribers would get it again with each attempt of the publisher.
func TestAcceptedMessageIsAnsweredBeforeTheClose(t *testing.T) {
	withBacklogs(t, func(t *testing.T, c *clustertest.Cluster) {
		well := mqtt.Connect(t, c, 1, "well", mqtt.Expiry(3600))
		well.Subscribe(1, "well")
		leaveSubscribed(t, c, 2, "away", 1, "away")
		filler := mqtt.Connect(t, c, 0, "filler", mqtt.Clean)
		for n := 0; !filler.Publish(1, "away", backlogBody(n, 1000)).IsError(); n++ {
			require.Less(t, n, 200)
			time.Sleep(10 * time.Millisecond)
		}
		bubble.DelayAll(c, 20*time.Millisecond)

		require.Equal(t, []string{"away"}, insist(t, c, 0, packets.V311, "well", "away"))
		require.Equal(t, 1, well.Count(time.Second))

		// A packet that violates the protocol ends the connection too.
		pub := mqtt.Connect(t, c, 0, "raw", mqtt.Clean)
		pub.SendRaw([]byte("\x32\x09\x00\x04well\x00\x01\x00" + "\x32\x06\x00\x01#\x00\x02\x00"))
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
		require.NotNil(t, pub.AwaitEnd())
		require.Equal(t, 1, well.Count(time.Second))
	}, shoal.WithBacklogLimit(100_000), shoal.WithRefusalCodes(), shoal.WithLimits(shoal.Limits{QueuedBytes: 64 << 20}))
}

// The same holds while a shard is down, wherever the two sessions are, and in both orders.
func TestCopiesDoNotGrowWhileAShardIsDown(t *testing.T) {
	withShards(t, func(t *testing.T, c *shardedSite) {
		c.subscriber(1, "sick").Close()
		subscribers := make(map[string]*mqtttest.Client)
		for node := range 3 {
			id := fmt.Sprint("well", node)
			subscribers[id] = c.subscriber(node, id)
			id = fmt.Sprint("guest", node)
			subscribers[id] = mqtt.Connect(t, c.Cluster, node, id, mqtt.Clean)
			subscribers[id].Subscribe(1, id)
		}
		c.layout.Set(0, shards.Fails)
		require.True(t, mqtt.Connect(t, c.Cluster, 1, "first").Publish(1, "sick", "").IsError())
		bubble.DelayAll(c.Cluster, 5*time.Millisecond)
		for _, v := range []packets.Version{packets.V311, packets.V5} {
			for node := range 2 {
				for id, sub := range subscribers {
					left := insist(t, c.Cluster, node, v, id, "sick", "sick")
					require.NotContains(t, left, id, "version %d, node %d", v, node)
					require.LessOrEqual(t, sub.Count(100*time.Millisecond), 2, id)

					insist(t, c.Cluster, node, v, "sick", id)
					require.LessOrEqual(t, sub.Count(100*time.Millisecond), 2,
						"%s behind the refusal, version %d, node %d", id, v, node)
				}
			}
		}
	})
}

package clustertest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func subscribePacket(id uint16) packets.Packet {
	return &packets.Subscribe{
		PacketID: id, Subscriptions: []packets.Subscription{{TopicFilter: fmt.Sprint("f/", id), QoS: 1}},
	}
}

func unsubscribePacket(id uint16) packets.Packet {
	return &packets.Unsubscribe{PacketID: id, TopicFilters: []string{fmt.Sprint("f/", id)}}
}

// sendInOneWrite sends packets in one write.
func sendInOneWrite(c *mqtttest.Client, list ...packets.Packet) {
	var all []byte
	for _, p := range list {
		var err error
		all, err = p.Append(all, c.Version)
		require.NoError(c.T, err)
	}
	c.SendRaw(all)
}

func TestNoKindOfPacketWaitsForTheDiskOneByOne(t *testing.T) {
	const count, sync = 100, 20 * time.Millisecond
	retain := func(qos packets.QoS) func(uint16) packets.Packet {
		return func(id uint16) packets.Packet {
			return &packets.Publish{PacketID: id, QoS: qos, TopicName: "r", Payload: []byte("x"), Retain: true}
		}
	}
	kinds := []struct {
		name   string
		packet func(id uint16) packets.Packet
	}{
		{"SUBSCRIBE", subscribePacket},
		{"both in turn", func(id uint16) packets.Packet {
			if id%2 == 0 {
				return subscribePacket(count + id)
			}
			return unsubscribePacket(id)
		}},
		{"UNSUBSCRIBE", unsubscribePacket},
		{"QoS 1", retain(1)},
		{"QoS 2", retain(2)},
		{"PUBREL", func(id uint16) packets.Packet { return &packets.PubRel{PacketID: id} }},
	}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		clean := mqtt.Connect(t, c, 0, "clean", mqtt.Clean)
		persistent := mqtt.Connect(t, c, 1, "persistent", mqtt.Expiry(3600))
		for node := range c.Nodes() {
			c.SlowDisk(node, sync)
		}
		for _, client := range []*mqtttest.Client{clean, persistent} {
			client.Manual = true
			for _, kind := range kinds {
				var list []packets.Packet
				for id := range uint16(count) {
					list = append(list, kind.packet(id+1))
				}
				began := time.Now()
				sendInOneWrite(client, list...)
				for range count {
					client.Next()
				}
				assert.Less(t, time.Since(began), count*sync/4, kind.name)
			}
		}
	}, clustertest.WithDisk())
}

func TestSubscribesAndUnsubscribesAreAnsweredInOrder(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		client := mqtt.Connect(t, c, 0, "client", mqtt.Expiry(3600))
		client.PublishRetained(1, "f/2", "kept")
		sendInOneWrite(client, unsubscribePacket(1), subscribePacket(2), unsubscribePacket(3),
			&packets.Unsubscribe{PacketID: 4, TopicFilters: []string{"f/2"}}, &packets.PingReq{})
		for _, want := range []packets.Type{
			packets.TypeUnsubAck, packets.TypeSubAck, packets.TypePublish, packets.TypeUnsubAck,
			packets.TypeUnsubAck, packets.TypePingResp,
		} {
			require.Equal(t, want, client.Next().Type())
		}
	})
}

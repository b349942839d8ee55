//go:build integration

package durability_test

import (
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// While a retained message is being replaced, a new subscription waits for a round between the
// nodes, and later messages are held. That ends although the topics go on changing for 8 s.
func TestMessagesAfterTheSubAckComeWhileRetainedOnesKeepChanging(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Network().SetDelay(c.Node(0).Name, c.Node(1).Name, 100*time.Millisecond)
		c.Network().SetDelay(c.Node(1).Name, c.Node(0).Name, 100*time.Millisecond)
		var wg sync.WaitGroup
		defer wg.Wait()
		for i := range 1200 {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * 10 * time.Millisecond)
				m := shoal.Message{TopicName: "r/" + strconv.Itoa(i*37%300), Payload: []byte("x"), QoS: 1, Retain: true}
				assert.NoError(t, c.Node(1).Broker().Publish(t.Context(), m))
			})
		}
		time.Sleep(4 * time.Second)
		sub := mqtt.Connect(t, c, 0, "sub")
		sub.Timeout = 10 * time.Second
		sub.Subscribe(1, "r/#")
		began := time.Now()
		require.NoError(t, c.Node(0).Broker().Publish(t.Context(), shoal.Message{TopicName: "r/later", QoS: 1}))
		for topic := ""; topic != "r/later"; {
			topic = sub.Receive().TopicName
		}
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

// A node that is cut off stores a QoS 2 message for a client that is behind retained messages. The
// client disconnects, which moves the message to the end of its queue. The successor must still
// recognise the message when its publisher repeats it.
func TestHeldMessageIsRecognisedAfterAFailover(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Expiry(3600))
		for i := range 3 {
			pub.PublishRetained(1, "t/"+strconv.Itoa(i), "retained")
		}
		sub := mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600), func(p *packets.Connect) {
			p.Properties.ReceiveMaximum = packets.Some[uint16](1)
		})
		sub.Subscribe(2, "t/#")
		time.Sleep(time.Second)
		c.Partition([]int{2}, []int{0, 1})
		once := &packets.Publish{TopicName: "t/once", QoS: 2, PacketID: 77, Payload: []byte("x")}
		pub.Send(once)
		time.Sleep(100 * time.Millisecond)
		sub.Close()
		time.Sleep(5 * time.Second)

		pub = mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(3600))
		once.Dup = true
		pub.Send(once)
		require.False(t, pub.Published(once).IsError())
		pub.Publish(2, "t/last", "x")
		sub = mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(3600))
		got := make(map[string]int)
		for got["t/last"] == 0 {
			got[sub.Receive().TopicName]++
		}
		require.Equal(t, 1, got["t/once"])
	})
}

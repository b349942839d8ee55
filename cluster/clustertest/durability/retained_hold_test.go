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

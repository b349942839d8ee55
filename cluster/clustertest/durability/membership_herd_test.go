//go:build integration

package durability_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// So many clients connect to another node at once that their sessions cannot all move there within
// the ConnectTimeout. They wait in line, and none is refused.
func TestHerdMovesToAnotherNode(t *testing.T) {
	longtest.Only(t, "2,000 clients connect at once")
	const clients = 2000
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		all := func(fn func(id string)) {
			var wg sync.WaitGroup
			for i := range clients {
				wg.Go(func() { fn(fmt.Sprint("client", i)) })
			}
			wg.Wait()
		}
		all(func(id string) {
			cl := mqtt.Connect(t, c, r.Publisher, id, mqtt.Expiry(600))
			cl.Subscribe(1, "t")
			cl.Disconnect()
		})
		require.NoError(t, c.Node(r.Publisher).Broker().Publish(t.Context(),
			shoal.Message{TopicName: "t", Payload: []byte(strings.Repeat("x", 20<<10)), QoS: 1}))
		// 2.5 MB/s
		c.Network().SetDelay(c.Node(r.Publisher).Host(), c.Node(r.Other).Host(),
			100*time.Millisecond)
		var connected atomic.Int64
		all(func(id string) {
			cl := mqtt.Dial(t, c, r.Other)
			mqtt.SendConnect(cl, id, mqtt.Expiry(600))
			p, _ := cl.Read(2 * time.Minute) // the count shows an error
			if ack, ok := p.(*packets.ConnAck); ok && ack.SessionPresent {
				connected.Add(1)
			}
		})
		require.EqualValues(t, clients, connected.Load())
	})
}

// A client that has hung up while its CONNECT waited in line, and has connected to another node,
// keeps that connection.
func TestAbandonedConnectTakesNothingOver(t *testing.T) {
	const clients = 150
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		for i := range clients {
			mqtt.Connect(t, c, r.Publisher, fmt.Sprint("client", i), mqtt.Expiry(600)).Disconnect()
		}
		bubble.Delay(c, r.Other, r.Publisher)
		var last *mqtttest.Client
		for i := range clients {
			last = mqtt.Dial(t, c, r.Other)
			mqtt.SendConnect(last, fmt.Sprint("client", i), mqtt.Expiry(600))
			time.Sleep(time.Millisecond)
		}
		last.Close()
		again := mqtt.Connect(t, c, r.Publisher, fmt.Sprint("client", clients-1), mqtt.Expiry(600))
		again.ExpectNoMessage(15 * time.Second)
	})
}

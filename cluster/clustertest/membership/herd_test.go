package membership_test

import (
	"fmt"
	"math/rand/v2"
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
	"github.com/shoalmq/shoal/internal/longtest"
	"github.com/shoalmq/shoal/packets"
)

// So many clients connect to another node at once that their sessions cannot all move there before
// the CONNECTs time out. If all moved at the same time, each attempt of each client would fail.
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
			cl.Leave()
		})
		require.NoError(t, c.Node(r.Publisher).Broker().Publish(t.Context(),
			shoal.Message{TopicName: "t", Payload: []byte(strings.Repeat("x", 20<<10)), QoS: 1}))
		// 2.5 MB/s
		c.Network().SetDelay(c.Node(r.Publisher).Host(), c.Node(r.Other).Host(),
			100*time.Millisecond)
		end := time.Now().Add(2 * time.Minute)
		var connected atomic.Int64
		all(func(id string) {
			for time.Now().Before(end) {
				cl := mqtt.Dial(t, c, r.Other)
				cl.SendConnect(id, mqtt.Expiry(600))
				if mqtt.Expect[*packets.ConnAck](cl).ReasonCode == packets.Success {
					connected.Add(1)
					return
				}
				cl.Drop()
				time.Sleep(rand.N(time.Second))
			}
		})
		require.EqualValues(t, clients, connected.Load())
	})
}

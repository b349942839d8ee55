package clustertest_test

import (
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/eclipse/paho.golang/paho"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
)

// paho.golang writes each packet in parts, and from several goroutines. The payload is larger than
// the buffers, so that each writer waits in the middle of its packet.
func TestPacketsOfConcurrentWritersStayWhole(t *testing.T) {
	for name, dial := range map[string]func(*clustertest.Cluster, testing.TB, int) net.Conn{
		"Cluster.Dial":          (*clustertest.Cluster).Dial,
		"Cluster.DialWebSocket": (*clustertest.Cluster).DialWebSocket,
		"Broker.Dial": func(c *clustertest.Cluster, t testing.TB, i int) net.Conn {
			conn, err := c.Node(i).Broker().Dial(t.Context())
			require.NoError(t, err)
			return conn
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 1, clustertest.WithWebSocket())
				client := paho.NewClient(paho.ClientConfig{Conn: dial(c, t, 0)})
				_, err := client.Connect(t.Context(), &paho.Connect{CleanStart: true})
				require.NoError(t, err)
				payload := []byte(strings.Repeat("x", 300_000))
				var writers sync.WaitGroup
				for range 8 {
					writers.Go(func() {
						_, err := client.Publish(t.Context(), &paho.Publish{Topic: "t", QoS: 1, Payload: payload})
						assert.NoError(t, err)
					})
				}
				writers.Wait()
				require.NoError(t, client.Disconnect(&paho.Disconnect{}))
			})
		})
	}
}

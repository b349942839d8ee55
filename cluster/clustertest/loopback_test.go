//go:build integration

package clustertest_test

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func TestLoopbackPortsOutliveTheirNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs in real time")
	}
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.WithLoopback(), clustertest.WithWebSocket())
	dial := func(address string) net.Conn {
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		return conn
	}
	connect := func(conn net.Conn, clientID string) *mqtttest.Client {
		client := mqtttest.New(t, conn, packets.V5)
		client.Connect(&packets.Connect{
			ClientID:   clientID,
			Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(600))},
		})
		return client
	}
	address := c.Addr(2)
	require.Equal(t, "tcp://"+address, c.URL(2))
	door := connect(dial(address), "door")
	door.Subscribe(1, "commands")

	c.Kill(2)
	door.ExpectClosed()
	c.Restart(2)
	ws, err := mqtttest.DialWebSocket(t.Context(), c.WebSocketURL(0), func(context.Context) (net.Conn, error) {
		return dial(strings.Split(c.WebSocketURL(0), "/")[2]), nil
	})
	require.NoError(t, err)
	connect(ws, "panel").Publish(1, "commands", "open")
	door = connect(dial(address), "door")
	door.ExpectPublish("commands", "open")

	c.Stop(2)
	elsewhere := door.ExpectDisconnect(packets.UseAnotherServer).Properties.ServerReference.Value
	require.Contains(t, []string{c.Addr(0), c.Addr(1)}, elsewhere)
}

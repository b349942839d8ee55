package durability_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// [MQTT-3.3.1-1]: a client connects again and gets a QoS 1 message that was queued for it. Its node
// is lost before the shared store knows of the connection. The heir sends the message again, with
// DUP.
func TestDupAfterAConnectionThatTheStoreDoesNotKnow(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		queueForSub(t, c, 0, "t", 1)
		receiveUnknownToTheStore(t, c, s)
		c.Kill(0)
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		require.True(t, sub.Receive().Dup)
	})
}

// [MQTT-3.3.1-1]: the same, but all nodes lose their data, so nobody knows of the connection. The
// new cluster still sends the message with DUP, and so does the heir of its restorer.
func TestDupAfterAConnectionThatNobodyKnowsOf(t *testing.T) {
	for name, test := range map[string]struct {
		home   int
		filter string
		qos    packets.QoS
		heir   bool
	}{
		"QoS 1":            {0, "t", 1, false},
		"QoS 1 at an heir": {0, "t", 1, true},
		"QoS 1 in a group": {0, "$share/g/t", 1, false},
		// A QoS 2 message waits for the store, unless it has come with the session.
		"QoS 2":            {2, "t", 2, false},
		"QoS 2 at an heir": {2, "t", 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				queueForSub(t, c, test.home, test.filter, test.qos)
				receiveUnknownToTheStore(t, c, s)
				defer s.Resume()
				loseAll(c, s)
				for i := 0; test.heir && i < c.Nodes(); i++ {
					c.Kill(i)
					time.Sleep(10 * time.Second)
					c.StartAgain(i)
					c.AwaitServing(i)
				}
				sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
				require.True(t, sub.Ack.SessionPresent)
				require.True(t, sub.Receive().Dup)
			})
		})
	}
}

// queueForSub queues a message at its home for the client "sub", which is not connected.
func queueForSub(t *testing.T, c *clustertest.Cluster, home int, filter string, qos packets.QoS) {
	t.Helper()
	sub := mqtt.Connect(t, c, home, "sub", mqtt.Clean, mqtt.Expiry(600))
	sub.Subscribe(qos, filter)
	sub.Leave()
	pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
	require.Equal(t, packets.Success, pub.Post("t", "queued", qos, false))
	time.Sleep(100 * time.Millisecond)
}

// receiveUnknownToTheStore lets the client "sub" connect to node 0 and get the queued message,
// which it does not acknowledge. The store still has the client as disconnected.
func receiveUnknownToTheStore(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
	t.Helper()
	s.Hold(c.Node(0).Name)
	sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
	require.True(t, sub.Ack.SessionPresent)
	require.False(t, sub.Next().Dup)
	time.Sleep(100 * time.Millisecond)
}

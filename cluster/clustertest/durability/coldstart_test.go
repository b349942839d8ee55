//go:build integration

package durability_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// All nodes lose their data, and restore a retained message from the shared store. Its publisher
// then replaces it, and uses the same packet identifier as before.
func TestRetainedMessageIsReplacedAfterALossOfAll(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		busy := mqtt.Connect(t, c, 0, "busy", mqtt.Clean)
		for range 200 { // so that the log of the new cluster is shorter
			busy.PublishRetained(1, "busy", "x")
		}
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(3600))
		require.False(t, pub.PublishRetained(2, "kept", "old").IsError())
		restartAll(c)
		pub = mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(3600))
		require.False(t, pub.PublishRetained(2, "kept", "new").IsError())
		sub := mqtt.Connect(t, c, 2, "sub", mqtt.Clean)
		sub.Subscribe(1, "kept")
		require.Equal(t, "new", string(sub.Receive().Payload))
	})
}

// If all nodes fail with their replicated log, the store that they share has the wills. A will with
// a delay waits for its client [MQTT-3.1.3-9].
func TestWillsSurviveLossOfAll(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		mqtt.Connect(t, c, 0, "watch", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(2, "will/#")
		with := func(node int, id string, delay uint32) *mqtttest.Client {
			return mqtt.Connect(t, c, node, id, mqtt.Clean, mqtt.Expiry(3600),
				mqtt.Will("will/"+id, id, 2, delay))
		}
		with(1, "left", 0).Disconnect()
		with(2, "waits", 30)
		with(1, "returns", 30)
		with(0, "dropped", 30).Close()
		mqtt.Connect(t, c, 1, "guest", mqtt.Clean, mqtt.Will("will/guest", "guest", 2, 30))
		restartAll(c)
		mqtt.Connect(t, c, 2, "returns", mqtt.Expiry(3600))
		watch := mqtt.Connect(t, c, 1, "watch", mqtt.Expiry(3600))
		require.True(t, watch.Ack.SessionPresent)
		require.Equal(t, "guest", string(watch.Receive().Payload), "its session ended at once")
		watch.ExpectNoMessage(10 * time.Second)
		time.Sleep(30 * time.Second)
		late := []string{string(watch.Receive().Payload), string(watch.Receive().Payload)}
		require.ElementsMatch(t, []string{"waits", "dropped"}, late)
		watch.ExpectNoMessage(time.Minute)
		restartAll(c)
		watch = mqtt.Connect(t, c, 0, "watch", mqtt.Expiry(3600))
		watch.ExpectNoMessage(time.Minute)
	})
}

// A client with a will gets its CONNACK when the store has the will. If the store has lost its data
// meanwhile, the nodes write the will again.
func TestConnackWaitsForTheStoredWill(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		mqtt.Connect(t, c, 0, "watch", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "will")
		s.Hang()
		guest := mqtt.Dial(t, c, 1)
		mqtt.SendConnect(guest, "guest", mqtt.Clean, mqtt.Will("will", "guest", 1, 0))
		guest.ExpectNoMessage(time.Second)
		s.Resume()
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.ConnAck](guest).ReasonCode)
		time.Sleep(5 * time.Second) // the nodes notice a loss only after their first look at the store
		s.Empty()
		time.Sleep(5 * time.Second)
		restartAll(c)
		watch := mqtt.Connect(t, c, 2, "watch", mqtt.Expiry(3600))
		require.Equal(t, "guest", string(watch.Receive().Payload))
	})
}

// The delay of a will counts from the disconnection of its client, also in the next cluster
// [MQTT-3.1.3-9].
func TestWillDelayOverLossOfAll(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		mqtt.Connect(t, c, 0, "watch", mqtt.Clean, mqtt.Expiry(3600)).Subscribe(1, "will")
		mqtt.Connect(t, c, 1, "x", mqtt.Expiry(3600), mqtt.Will("will", "x", 1, 60)).Close()
		went := time.Now()
		time.Sleep(25 * time.Second)
		restartAll(c)
		watch := mqtt.Connect(t, c, 2, "watch", mqtt.Expiry(3600))
		watch.ExpectNoMessage(59*time.Second - time.Since(went))
		require.Equal(t, "x", string(watch.Receive().Payload))
		require.Less(t, time.Since(went), 62*time.Second)
	})
}

package clustertest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: a will could not be published for a long time, because the shared store failed. When
// the client is back, the will must come before what the client publishes then.
func TestRefusedWillComesBeforeTheClientIsBack(t *testing.T) {
	s := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		watch := mqtt.Connect(t, c, 0, "watch", mqtt.Expiry(600))
		watch.Subscribe(1, "state")
		x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Will("state", "offline", 1, 0))
		s.FailWrites(errors.New("full"))
		mqtt.Connect(t, c, 0, "pub", mqtt.Clean).Post("state", "noticed", 1, false)
		watch.Receive()
		x.Drop()
		time.Sleep(35 * time.Second)
		s.FailWrites(nil)
		time.Sleep(6 * time.Second)
		x = mqtt.Connect(t, c, 1, "x", mqtt.Clean)
		require.Equal(t, packets.Success, x.Post("state", "online", 1, false))
		require.Equal(t, "offline", string(watch.Receive().Payload))
		require.Equal(t, "online", string(watch.Receive().Payload))
	}, clustertest.WithSharedStorage(s))
}

// Guarantee 5: each CONNECT of a client ends the pause before its refused will is published again.
// These pauses do not count, so the will comes soon after the store works again.
func TestRefusedWillIsNotDelayedByConnects(t *testing.T) {
	s := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		watch := mqtt.Connect(t, c, 0, "watch", mqtt.Expiry(600))
		watch.Subscribe(1, "state")
		x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Will("state", "offline", 1, 0))
		s.FailWrites(errors.New("full"))
		mqtt.Connect(t, c, 0, "pub", mqtt.Clean).Post("state", "noticed", 1, false)
		watch.Receive()
		x.Drop()
		for range 8 {
			time.Sleep(100 * time.Millisecond)
			mqtt.Connect(t, c, 1, "x", mqtt.Clean).Leave()
		}
		s.FailWrites(nil)
		recovered := time.Now()
		p, err := watch.Read(2 * time.Minute)
		require.NoError(t, err)
		require.Equal(t, "offline", string(p.(*packets.Publish).Payload))
		require.Less(t, time.Since(recovered), 10*time.Second)
	}, clustertest.WithSharedStorage(s))
}

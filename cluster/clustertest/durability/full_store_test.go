//go:build integration

package durability_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// The publisher's node refuses a message for a session on another node, so that no subscriber gets
// it. A repetition is held, because an earlier copy may have reached some of them.
func TestQoS2PublisherIsToldThatTheStoreIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewSharedStorage()
		c := clustertest.New(t, 3, refusalCodes(), clustertest.WithSharedStorage(store))
		connect := func(node int, id string, expiry uint32) *mqtttest.Client {
			client := mqtttest.New(t, c.Dial(t, node), packets.V5)
			p := packets.Connect{ClientID: id}
			p.Properties.SessionExpiryInterval = packets.Some(expiry)
			client.Connect(&p)
			return client
		}
		absent := connect(0, "absent", 3600)
		absent.Subscribe(2, "alone", "both")
		absent.Disconnect()
		present := connect(2, "present", 0)
		present.Subscribe(2, "both")
		pub := connect(1, "pub", 3600)
		store.Fill(true)
		time.Sleep(3 * time.Second)
		for range 3 {
			require.Equal(t, packets.QuotaExceeded, pub.Publish(2, "alone", "refused"))
		}
		require.Equal(t, packets.QuotaExceeded, pub.Publish(2, "both", "refused"))
		again := &packets.Publish{
			TopicName: "both", Payload: []byte("in doubt"), QoS: 2, Dup: true, PacketID: 5,
		}
		pub.Send(again)
		pub.ExpectNothing(5 * time.Second)
		present.ExpectQuiet()

		store.Fill(false)
		require.Equal(t, packets.Success, pub.Published(again))
		present.ExpectPublish("both", "in doubt")
		present.ExpectQuiet()
		absent = connect(0, "absent", 3600)
		absent.ExpectPublish("both", "in doubt")
		absent.ExpectQuiet()
	})
}

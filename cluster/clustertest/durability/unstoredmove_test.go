package durability_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// The shared store fails for all nodes, and the next home of a session has not noticed that. It
// sends no QoS 2 message that the store does not have: if it were lost, its heir would give the
// packet identifier to another message, and the client would take that one for a repetition.
func TestSessionMovesWithWhatTheStoreLacks(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
		sub.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(600))
		s.Hold(c.Node(0).Name)
		pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 500, Payload: []byte("x")})
		sub.Silent(100 * time.Millisecond)
		sub.Drop()
		sub = mqtt.Dial(t, c, 1)
		sub.SendConnect("sub", mqtt.Expiry(600))
		time.Sleep(time.Second)
		s.Hold(c.Node(1).Name)
		require.Equal(t, packets.Success, mqtt.Expect[*packets.ConnAck](sub).ReasonCode)
		sub.Silent(3 * time.Second)
		s.Resume()
		require.Equal(t, "x", string(sub.Receive().Payload))
	})
}

// Guarantees 4 and 5: an heir finds a message in the store for which there is no note, and then
// cannot reach the store. The session does not move before the note is agreed, since its next home
// would not recognise a repetition of the message [MQTT-4.3.3-10].
func TestHeirKeepsASessionUntilItsMessagesAreNoted(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		subs := roamersOn(t, c, r.Other, 4) // so that each of the other nodes is an heir
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		time.Sleep(time.Second)
		c.Cut(r.Other, r.Leader)
		c.Cut(r.Other, r.Publisher)
		x := begin(pub, "pub", "t")
		time.Sleep(100 * time.Millisecond)
		heir := c.Node(r.Leader).Name
		s.Hold(heir)
		defer s.Resume()
		c.Kill(r.Other)
		for c.Node(r.Publisher).Broker().Metrics().Sessions == 1 { // until the node is lost
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		s.Resume() // the heir reads its sessions
		s.Hold(heir)
		time.Sleep(2 * time.Second)
		for _, sub := range subs {
			mqtt.Dial(t, c, r.Publisher).SendConnect(sub.id, mqtt.Expiry(600))
		}
		time.Sleep(2 * time.Second)
		s.Hold(c.Node(r.Publisher).Name)
		time.Sleep(2 * time.Second) // the heir has refused the message by now
		x.again(t, c, r.Publisher, false)
		time.Sleep(time.Second)
		s.Resume()
		time.Sleep(2 * time.Second)
		for _, sub := range subs {
			sub.visit(t, c, r.Publisher, time.Second)
			require.Len(t, sub.got, 1, sub.id)
		}
	})
}

// A session whose messages are noted leaves a node that cannot reach the store, although their
// exchanges are not over.
func TestSessionWithNotedMessagesLeavesANodeWithoutTheStore(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		roamersOn(t, c, 0, 1)
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(600))
		begin(pub, "pub", "t")
		mqtt.Expect[*packets.PubRec](pub)
		s.Hold(c.Node(0).Name)
		defer s.Resume()
		require.True(t, pub.Post("t", "refused", 1, false).IsError())
		sub := mqtt.Connect(t, c, 2, "sub0", mqtt.Expiry(600))
		require.Equal(t, "once", string(sub.Next().Payload))
	})
}

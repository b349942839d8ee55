//go:build integration

package durability_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a member of a shared group has unacknowledged messages, and its node fails. The
// other members get these messages, even if the session of the lost member ended with its
// connection.
func TestGroupGetsWhatALostMemberHad(t *testing.T) {
	for name, other := range map[string]struct {
		connected bool
		opts      []mqtt.ConnectOption
	}{
		"the other is away":      {false, []mqtt.ConnectOption{mqtt.Expiry(600)}},
		"the other is connected": {true, []mqtt.ConnectOption{mqtt.Clean}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				const messages = 50
				pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
				if !other.connected {
					m := mqtt.Connect(t, c, 2, "other", other.opts...)
					m.Subscribe(1, "$share/g/t")
					m.Close()
				}
				idle := mqtt.Connect(t, c, 0, "idle", mqtt.Clean)
				idle.Subscribe(1, "$share/g/t")
				time.Sleep(time.Second) // who is connected is told in the background
				all := mqtt.Numbered(messages)
				for _, p := range all {
					require.Equal(t, packets.Success, pub.Publish(1, "t", p))
				}
				idle.NextPublish() // it has them, and acknowledges none
				var m *mqtttest.Client
				if other.connected {
					m = mqtt.Connect(t, c, 2, "other", other.opts...)
					m.Subscribe(1, "$share/g/t")
				}
				c.Kill(0)
				if !other.connected {
					time.Sleep(5 * time.Second)
					m = mqtt.Connect(t, c, 2, "other", other.opts...)
				}
				seen := make(map[string]int)
				for len(seen) < messages {
					seen[string(m.Receive().Payload)]++
				}
				m.ExpectNoMessage(time.Second)
				for _, p := range all {
					require.Equal(t, 1, seen[p], p)
				}
				again := mqtt.Connect(t, c, 1, "idle", mqtt.Expiry(600))
				require.False(t, again.Ack.SessionPresent, "its session ended with its connection")
				again.ExpectNoMessage(time.Second)
			})
		})
	}
}

// Guarantee 4: members of shared groups have received a message, and their node fails before any
// other node knows. The publisher's node fails at the same time. When the publisher repeats the
// message, no group gets it twice.
func TestPublisherAndMembersLost(t *testing.T) {
	const groups, lost, publisher, survivor = 8, 1, 3, 4
	bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		for i := range groups {
			other := mqtt.Connect(t, c, survivor, fmt.Sprint("other", i), mqtt.Expiry(600))
			other.Subscribe(2, fmt.Sprintf("$share/g%d/t", i))
			other.Disconnect() // so that the message is for those who are online
			had := mqtt.Connect(t, c, lost, fmt.Sprint("had", i), mqtt.Expiry(600))
			had.Subscribe(2, fmt.Sprintf("$share/g%d/t", i))
		}
		pub := mqtt.Connect(t, c, publisher, "pub", mqtt.Expiry(600))
		cutOff := func(node int) {
			for _, other := range []int{0, 2, 4} {
				c.Cut(node, other)
				c.Cut(other, node)
			}
		}
		cutOff(publisher)
		time.Sleep(300 * time.Millisecond)
		cutOff(lost)
		c.Cut(lost, publisher)
		x := begin(pub, "pub", "t")
		time.Sleep(100 * time.Millisecond)
		x.again(t, c, survivor, true)
		time.Sleep(time.Second)
		for i := range groups {
			times := 0
			for _, name := range []string{"had", "other"} {
				m := mqtt.Connect(t, c, survivor, fmt.Sprint(name, i), mqtt.Expiry(600))
				if _, err := m.Read(time.Second); err == nil {
					times++
				}
			}
			require.Equal(t, 1, times, "times that group %d has the message", i)
		}
	})
}

// Guarantee 7: a node restarts after it has sent the session of a group's only member to another
// node. It creates the session again, and that copy gets a message of the group. The move must not
// delete this message.
func TestOwnerOfAMemberRestartsDuringTheMove(t *testing.T) {
	for i := range 8 { // around the moment at which the session is sent
		if i%3 != 1 && !longtest.Enabled(t) {
			continue
		}
		after := time.Duration(480+20*i) * time.Millisecond
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				owner, next := r.Other, r.Publisher
				m := mqtt.Connect(t, c, owner, "m", mqtt.Expiry(600))
				m.Subscribe(1, "$share/g/t")
				pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Clean)
				for _, to := range []int{owner, r.Leader} {
					c.Network().SetDelay(c.Node(next).Name, c.Node(to).Name, 50*time.Millisecond)
				}
				m = mqtt.Dial(t, c, next)
				mqtt.SendConnect(m, "m", mqtt.Expiry(600))
				time.Sleep(after)
				c.Kill(owner)
				c.StartAgain(owner)
				const count = 40
				for i := range uint16(count) {
					pub.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: i + 1})
					time.Sleep(10 * time.Millisecond)
				}
				for range count {
					require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
				}
				require.True(t, mqtttest.Expect[*packets.ConnAck](m).SessionPresent)
				require.Equal(t, count, len(m.Stashed())+m.Count(5*time.Second))
			}, clustertest.WithDisk())
		})
	}
}

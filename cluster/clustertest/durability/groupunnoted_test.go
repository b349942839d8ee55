package durability_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a node has stored a QoS 2 message for members of shared groups, and is lost before
// any other node knows. The publisher's node gives the message to other members. The heirs find it
// in the store, and must not give it to the first members as well.
func TestGroupMessageOfWhichOnlyTheStoreKnows(t *testing.T) {
	t.Run("persistent publisher", func(t *testing.T) { onlyTheStoreKnows(t, mqtt.Expiry(600)) })
	t.Run("other publisher", func(t *testing.T) { onlyTheStoreKnows(t, mqtt.Clean) })
}

func onlyTheStoreKnows(t *testing.T, publisher mqtt.ConnectOption) {
	t.Helper()
	const groups = 4 // so that each of the other nodes is an heir
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		connect := func(node int, name string, group int) *mqtt.Client {
			return mqtt.Connect(t, c, node, fmt.Sprint(name, group), mqtt.Expiry(600))
		}
		for i := range groups {
			other := connect(r.Leader, "other", i)
			other.Subscribe(2, fmt.Sprintf("$share/g%d/t", i))
			other.Leave() // so that the message is for the first member
			connect(r.Other, "first", i).Subscribe(2, fmt.Sprintf("$share/g%d/t", i))
		}
		pub := mqtt.Connect(t, c, r.Publisher, "pub", publisher)
		time.Sleep(time.Second)
		c.Cut(r.Other, r.Leader)
		c.Cut(r.Other, r.Publisher)
		x := begin(pub, "pub", "t")
		time.Sleep(100 * time.Millisecond)
		c.Kill(r.Other)
		var others []*mqtt.Client
		for i := range groups {
			others = append(others, connect(r.Leader, "other", i))
		}
		x.finish(pub)
		for i, other := range others {
			times := 0
			for _, m := range []*mqtt.Client{other, connect(r.Publisher, "first", i)} {
				if _, err := m.Read(time.Second); err == nil { // and it does not acknowledge it
					times++
				}
			}
			require.Equal(t, 1, times, "times that group %d has the message", i)
		}
	})
}

// Guarantee 7: a member begins a new session on its node, which is lost before the replicated log
// has the end of the old session. The notes of the old session must not count for the entries of
// the new one, or the group gets a message again that its publisher repeats.
func TestNotesOfAnEndedSessionDoNotCountForTheNext(t *testing.T) {
	const group = "$share/g/t"
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		other := mqtt.Connect(t, c, r.Leader, "other", mqtt.Expiry(600))
		other.Subscribe(2, group)
		first := mqtt.Connect(t, c, r.Publisher, "first", mqtt.Clean)
		first.Subscribe(1, group)
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		require.Equal(t, packets.Success, pub.Post("t", "noted", 2, false))
		first.Receive()
		bubble.DelayAll(c, 50*time.Millisecond)
		first = mqtt.Connect(t, c, r.Publisher, "first", mqtt.Clean)
		c.Partition([]int{r.Publisher}, []int{r.Leader, r.Other})
		first.Send(&packets.Subscribe{
			PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: group, QoS: 1}},
		})
		time.Sleep(10 * time.Millisecond)
		x := begin(pub, "pub", "t")
		require.Equal(t, uint16(1), first.Next().PacketID)
		time.Sleep(10 * time.Millisecond)
		c.Kill(r.Publisher)
		require.Equal(t, "once", string(other.Receive().Payload))
		x.again(t, c, r.Leader, true)
		other.Silent(time.Second)
	})
}

// A member acknowledges a message at QoS 1 on a node that cannot reach the store, and moves away.
// Only that node knows that the group has had the message. When the node has stopped and the
// publisher repeats the message, the member gets it again, with DUP [MQTT-3.3.1-1].
func TestMemberMovesBeforeTheNodeStopsThatKnowsOfItsMessage(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		member := mqtt.Connect(t, c, r.Other, "member", mqtt.Expiry(600))
		member.Subscribe(1, "$share/g/t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		s.Hold(c.Node(r.Other).Name)
		defer s.Resume()
		x := begin(pub, "pub", "t")
		require.False(t, member.Receive().Dup)
		pub.Closed()
		member = mqtt.Connect(t, c, r.Leader, "member", mqtt.Expiry(600))
		s.Resume()
		time.Sleep(2 * time.Second)
		c.Stop(r.Other)
		x.again(t, c, r.Publisher, true)
		require.True(t, member.Receive().Dup)
	})
}

// The DUP flag of a publisher is not passed on [MQTT-3.3.1-3], unless a node was lost that may have
// sent the message.
func TestRepetitionComesWithoutDUPIfNoLostNodeMayHaveSentIt(t *testing.T) {
	for filter, loses := range map[string]bool{"$share/g/t": false, "t": true} {
		t.Run(filter, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(600))
				sub.Subscribe(1, filter)
				if loses {
					c.Stop(r.Other)
				}
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
				pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Dup: true})
				require.False(t, sub.Receive().Dup)
			})
		})
	}
}

// A lost node may have sent a message to one member of a group. When the publisher repeats the
// message, another member may get it, and leave it to the first one. So it has DUP, whichever
// member gets it.
func TestRepetitionForAGroupHasDUPAfterTheLossOfAnyNode(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		first := mqtt.Connect(t, c, r.Other, "first", mqtt.Expiry(600))
		first.Subscribe(1, "$share/g/t")
		c.Stop(r.Other)
		second := mqtt.Connect(t, c, r.Leader, "second")
		second.Subscribe(1, "$share/g/t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Dup: true})
		require.True(t, second.Receive().Dup)
	})
}

//go:build integration

package durability_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func oneAtATime(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(1)) }

// backlog connects a member that has the QoS 2 message "sent" unacknowledged, and others queued.
func backlog(t *testing.T, c *clustertest.Cluster, node int, queued ...string) *mqtttest.Client {
	t.Helper()
	first := mqtt.Connect(t, c, node, "first", mqtt.Expiry(3600), oneAtATime)
	first.Subscribe(2, "$share/g/t")
	pub := mqtt.Connect(t, c, node, "pub", mqtt.Clean)
	for _, payload := range append([]string{"sent"}, queued...) {
		require.Equal(t, packets.Success, pub.Publish(2, "t", payload))
	}
	return first
}

// join connects another member, and waits until all nodes know of it.
func join(t *testing.T, c *clustertest.Cluster, node int, id string, opts ...mqtt.ConnectOption,
) *mqtttest.Client {
	t.Helper()
	m := mqtt.Connect(t, c, node, id, opts...)
	m.Subscribe(2, "$share/g/t")
	time.Sleep(time.Second)
	return m
}

// loseAll restarts all nodes without their data. The store loses the writes that it has blocked.
func loseAll(c *clustertest.Cluster, s *clustertest.SharedStorage) {
	for i := range c.Nodes() {
		c.Kill(i)
	}
	s.Crash(errors.New("crashed"), func() bool { return true })
	time.Sleep(time.Second)
	s.Fail(nil)
	for i := range c.Nodes() {
		c.StartAgain(i)
	}
	for i := range c.Nodes() {
		c.AwaitServing(i)
	}
}

// Guarantee 7, [MQTT-4.8.2-5]: a QoS 2 message is redelivered, and the shared store never learns
// that the first member no longer has it. That member must not get it after its node fails, nor
// after all nodes have lost their data.
func TestMessageThatWasNotWithdrawnComesOnce(t *testing.T) {
	for name, all := range map[string]bool{"one node": false, "all nodes": true} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				r := bubble.RolesOf(t, c)
				first := backlog(t, c, r.Publisher, "queued")
				second := join(t, c, r.Other, "second", mqtt.Expiry(3600))
				s.Hold(c.Node(r.Publisher).Name)
				defer s.Resume()
				first.Close()
				require.Equal(t, "queued", string(second.NextPublish().Payload))
				if all {
					loseAll(c, s)
				} else {
					c.Kill(r.Publisher)
				}
				first = mqtt.Connect(t, c, r.Leader, "first", mqtt.Expiry(3600))
				require.Equal(t, "sent", string(first.Receive().Payload))
				first.ExpectNoMessage(time.Second)
				second = mqtt.Connect(t, c, r.Leader, "second", mqtt.Expiry(3600))
				require.Equal(t, "queued", string(second.Receive().Payload))
			})
		})
	}
}

// Guarantee 7, [MQTT-4.8.2-5]: a QoS 2 message is redelivered twice, and the node of the second
// member fails before any other node knows that this member no longer has it.
func TestMessageThatWasRedeliveredTwiceComesOnce(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		first := backlog(t, c, r.Publisher, "taken", "queued")
		second := join(t, c, r.Publisher, "second", mqtt.Expiry(3600), oneAtATime)
		first.Close()
		require.Equal(t, "taken", string(second.NextPublish().Payload))
		third := join(t, c, r.Other, "third", mqtt.Expiry(3600))
		// The release of the lock reaches the leader, and the withdrawal does not.
		bubble.Delay(c, r.Other, r.Publisher)
		second.Close()
		time.Sleep(bubble.Slow / 2)
		c.Cut(r.Publisher, r.Leader)
		require.Equal(t, "queued", string(third.NextPublish().Payload))
		c.Kill(r.Publisher)
		third.Close()
		second = mqtt.Connect(t, c, r.Leader, "second", mqtt.Expiry(3600))
		require.Equal(t, "taken", string(second.Receive().Payload))
		second.ExpectNoMessage(time.Second)
	})
}

// Guarantee 7: a member has the lock for a QoS 2 message that was redelivered to it, and leaves
// before the message is sent. The next member gets it, even if the node of the second one fails
// before.
func TestMemberThatLeavesReleasesItsLocks(t *testing.T) {
	for name, lost := range map[string]bool{"at once": false, "by the successor": true} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				first := backlog(t, c, r.Publisher, "taken", "won")
				second := join(t, c, r.Publisher, "second", mqtt.Expiry(3600), oneAtATime)
				first.Close()
				require.Equal(t, "taken", string(second.NextPublish().Payload))
				second.Disconnect()
				if lost {
					time.Sleep(time.Second)
					c.Kill(r.Publisher)
					time.Sleep(5 * time.Second)
				}
				third := join(t, c, r.Other, "third", mqtt.Clean)
				require.Equal(t, "won", string(third.Receive().Payload))
				third.ExpectNoMessage(time.Second)
			})
		})
	}
}

// Guarantee 7, [MQTT-4.8.2-5]: a member returns to a QoS 2 message that has waited for it, and all
// nodes lose their data before the shared store knows of the connection.
func TestMemberReturnsJustBeforeAllNodesAreLost(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		backlog(t, c, r.Publisher, "queued").Disconnect()
		time.Sleep(time.Second)
		s.Hold(c.Node(r.Publisher).Name)
		defer s.Resume()
		times := 0
		count := func(m *mqtttest.Client) {
			if _, err := m.Read(time.Second); err == nil {
				times++
			}
		}
		first := mqtt.Connect(t, c, r.Publisher, "first", mqtt.Expiry(3600))
		require.Equal(t, "sent", string(first.NextPublish().Payload))
		count(first)
		loseAll(c, s)
		second := join(t, c, r.Other, "second", mqtt.Expiry(3600))
		times += len(second.Stashed())
		count(second)
		require.Equal(t, 1, times)
	})
}

// Guarantee 7: only the node of a member cannot write to the shared store. The member does not move
// with a QoS 2 message of which no other node knows that the group has it.
func TestMemberDoesNotMoveWithAMessageThatIsNotRecorded(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		join(t, c, r.Other, "first", mqtt.Expiry(3600))
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(3600))
		s.Hold(c.Node(r.Other).Name)
		defer s.Resume()
		x := begin(pub, "pub", "t")
		time.Sleep(7 * time.Second)
		first := mqtt.Dial(t, c, r.Leader)
		mqtt.SendConnect(first, "first", mqtt.Expiry(3600))
		require.Equal(t, packets.ServerUnavailable, mqtttest.Expect[*packets.ConnAck](first).ReasonCode)
		s.Resume()
		time.Sleep(time.Second)
		x.again(t, c, r.Publisher, true)
		mqtt.Once(mqtt.Connect(t, c, r.Leader, "first", mqtt.Expiry(3600)))
	})
}

// The nodes write the locks again when the shared store has lost its data.
func TestLocksAreWrittenAgain(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		first := backlog(t, c, 0, "queued")
		second := join(t, c, 1, "second", mqtt.Expiry(3600))
		first.Close()
		second.Receive()
		s.Empty()
		time.Sleep(10 * time.Second)
		locks := 0
		err := s.Storage("test").Scan(t.Context(), "awards", nil, func(_, _ []byte) error {
			locks++
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, 1, locks)
	})
}

// Guarantee 7: a node has stored a QoS 2 message for members of shared groups, and fails before any
// other node knows. The publisher's node gives the message to other members. The successors find it
// in the store, and must not give it to the first members as well.
func TestGroupMessageOfWhichOnlyTheStoreKnows(t *testing.T) {
	t.Run("persistent publisher", func(t *testing.T) { onlyTheStoreKnows(t, mqtt.Expiry(600)) })
	t.Run("other publisher", func(t *testing.T) { onlyTheStoreKnows(t, mqtt.Clean) })
}

func onlyTheStoreKnows(t *testing.T, publisher mqtt.ConnectOption) {
	t.Helper()
	const groups = 4 // so that each of the other nodes is a successor
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		connect := func(node int, name string, group int) *mqtttest.Client {
			return mqtt.Connect(t, c, node, fmt.Sprint(name, group), mqtt.Expiry(600))
		}
		for i := range groups {
			other := connect(r.Leader, "other", i)
			other.Subscribe(2, fmt.Sprintf("$share/g%d/t", i))
			other.Disconnect() // so that the message is for the first member
			connect(r.Other, "first", i).Subscribe(2, fmt.Sprintf("$share/g%d/t", i))
		}
		pub := mqtt.Connect(t, c, r.Publisher, "pub", publisher)
		time.Sleep(time.Second)
		c.Cut(r.Other, r.Leader)
		c.Cut(r.Other, r.Publisher)
		x := begin(pub, "pub", "t")
		time.Sleep(100 * time.Millisecond)
		c.Kill(r.Other)
		var others []*mqtttest.Client
		for i := range groups {
			others = append(others, connect(r.Leader, "other", i))
		}
		x.finish(pub)
		for i, other := range others {
			times := 0
			for _, m := range []*mqtttest.Client{other, connect(r.Publisher, "first", i)} {
				if _, err := m.Read(time.Second); err == nil { // and it does not acknowledge it
					times++
				}
			}
			require.Equal(t, 1, times, "times that group %d has the message", i)
		}
	})
}

// Guarantee 7: a member starts a new session on its node, which fails before the replicated log has
// that session. The deduplication records of the old session must not count for the entries of the
// new one. The group gets a message once that its publisher repeats.
func TestDedupRecordsOfAnEndedSessionDoNotCountForTheNext(t *testing.T) {
	const group = "$share/g/t"
	withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		other := mqtt.Connect(t, c, r.Leader, "other", mqtt.Expiry(600))
		other.Subscribe(2, group)
		first := mqtt.Connect(t, c, r.Publisher, "first", mqtt.Clean)
		first.Subscribe(1, group)
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		require.Equal(t, packets.Success, pub.Publish(2, "t", "noted"))
		first.Receive()
		bubble.DelayAll(c, 50*time.Millisecond)
		first = mqtt.Connect(t, c, r.Publisher, "first", mqtt.Clean)
		c.Partition([]int{r.Publisher}, []int{r.Leader, r.Other})
		first.Send(&packets.Subscribe{
			PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: group, QoS: 1}},
		})
		time.Sleep(10 * time.Millisecond)
		x := begin(pub, "pub", "t")
		require.Equal(t, uint16(1), first.NextPublish().PacketID)
		time.Sleep(10 * time.Millisecond)
		c.Kill(r.Publisher)
		x.again(t, c, r.Leader, true)
		mqtt.Once(other)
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
		pub.AwaitEnd()
		member = mqtt.Connect(t, c, r.Leader, "member", mqtt.Expiry(600))
		s.Resume()
		time.Sleep(2 * time.Second)
		c.Stop(r.Other)
		x.again(t, c, r.Publisher, true)
		require.True(t, member.Receive().Dup)
	})
}

// The DUP flag of a publisher is not passed on [MQTT-3.3.1-3], unless a node failed that may have
// sent the message.
func TestRepetitionComesWithoutDUPIfNoFailedNodeMayHaveSentIt(t *testing.T) {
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

// A failed node may have sent a message to one member of a group. When the publisher repeats the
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

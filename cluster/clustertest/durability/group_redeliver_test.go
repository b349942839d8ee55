//go:build integration

package durability_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a QoS 2 message is redelivered to a second member of a shared group, whose node
// fails before it can say that it has accepted the message. A third member must not get it.
func TestReceiverOfARedeliveredMessageIsLost(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		first := mqtt.Connect(t, c, r.Publisher, "first", mqtt.Expiry(3600),
			func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(1)) })
		first.Subscribe(2, "$share/g/t")
		third := mqtt.Connect(t, c, r.Leader, "third", mqtt.Expiry(3600))
		third.Subscribe(2, "$share/g/t")
		third.Disconnect()
		second := mqtt.Connect(t, c, r.Other, "second", mqtt.Expiry(3600))
		second.Subscribe(2, "$share/g/t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(2, "t", "sent"))
		require.Equal(t, packets.Success, pub.Publish(2, "t", "queued"))
		time.Sleep(time.Second)
		c.Cut(r.Other, r.Publisher)
		first.Close()
		require.Equal(t, "queued", string(second.NextPublish().Payload))
		c.Kill(r.Other)
		third = mqtt.Connect(t, c, r.Leader, "third", mqtt.Expiry(3600))
		third.ExpectNoMessage(10 * time.Second)
		first = mqtt.Connect(t, c, r.Publisher, "first", mqtt.Expiry(3600))
		require.Equal(t, "sent", string(first.Receive().Payload))
		first.ExpectNoMessage(time.Second)
		second = mqtt.Connect(t, c, r.Leader, "second", mqtt.Expiry(3600))
		require.Equal(t, "queued", string(second.Receive().Payload))
	})
}

// Guarantee 7: a QoS 2 message is redelivered to a second member of a shared group, and the first
// member's node fails before any other node knows that it no longer has the message. The first
// member must not get it from the successor.
func TestSenderOfARedeliveredMessageIsLost(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		first := mqtt.Connect(t, c, r.Publisher, "first", mqtt.Expiry(3600),
			func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(1)) })
		first.Subscribe(2, "$share/g/t")
		second := mqtt.Connect(t, c, r.Other, "second", mqtt.Expiry(3600))
		second.Subscribe(2, "$share/g/t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(2, "t", "sent"))
		require.Equal(t, packets.Success, pub.Publish(2, "t", "queued"))
		time.Sleep(time.Second)
		c.Cut(r.Publisher, r.Leader)
		first.Close()
		require.Equal(t, "queued", string(second.NextPublish().Payload))
		c.Kill(r.Publisher)
		first = mqtt.Connect(t, c, r.Leader, "first", mqtt.Expiry(3600))
		require.Equal(t, "sent", string(first.Receive().Payload))
		first.ExpectNoMessage(time.Second)
	})
}

// Guarantee 7: a member of a shared group disconnects while the store does not respond, and its
// unacknowledged message goes to another member. Although this change cannot be stored for a long
// time, only that member gets the message.
func TestRedeliveredOnceWhileTheStoreStalls(t *testing.T) {
	for node, name := range []string{"on the same node", "on another node"} {
		t.Run(name, func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				var members []*mqtttest.Client
				for i, at := range []int{0, node} {
					m := mqtt.Connect(t, c, at, fmt.Sprint("m", i), mqtt.Clean, mqtt.Expiry(3600))
					m.Subscribe(2, "$share/g/t")
					members = append(members, m)
				}
				members[1].Close()
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				time.Sleep(time.Second)
				s.Hang()
				pub.Send(&packets.Publish{
					TopicName: "t", QoS: 2, PacketID: 7,
					Payload: []byte("once"),
				})
				time.Sleep(100 * time.Millisecond)
				members[1] = mqtt.Connect(t, c, node, "m1", mqtt.Expiry(3600))
				time.Sleep(100 * time.Millisecond)
				members[0].Close()
				time.Sleep(10 * time.Second)
				s.Resume()
				time.Sleep(3 * time.Second)
				members[0] = mqtt.Connect(t, c, 2, "m0", mqtt.Expiry(3600))
				require.True(t, members[0].Ack.SessionPresent)
				members[0].ExpectNoMessage(time.Second)
				mqtt.Once(members[1])
			})
		})
	}
}

// A message of a shared group is redelivered to a member on another node, and waits for the store,
// which does not respond. Messages between these nodes that need no store do not wait with it.
func TestRedeliveredMessageDelaysNoOthers(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		first := mqtt.Connect(t, c, 0, "first", mqtt.Clean, mqtt.Expiry(3600))
		first.Subscribe(1, "$share/g/t")
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(1, "t", "redelivered"))
		mqtttest.Expect[*packets.Publish](first)
		second := mqtt.Connect(t, c, 1, "second", mqtt.Clean, mqtt.Expiry(3600))
		second.Subscribe(1, "$share/g/t")
		other := mqtt.Connect(t, c, 1, "other", mqtt.Clean)
		other.Subscribe(1, "other")
		s.Hang()
		first.Close()
		time.Sleep(time.Second)
		for i := range 3 {
			require.Equal(t, packets.Success, pub.Publish(1, "other", fmt.Sprint(i)))
			require.Equal(t, fmt.Sprint(i), string(other.Receive().Payload))
		}
		s.Resume()
		require.Equal(t, "redelivered", string(second.Receive().Payload))
	})
}

// redelivery is a cluster in which one node redelivers messages to another. Neither is the leader.
type redelivery struct {
	*clustertest.Cluster
	stores                  []*farStore // nil with the replicated log
	giver, receiver, leader int
}

func (h *redelivery) kill(node int) {
	h.Kill(node)
	if h.stores != nil {
		_ = h.stores[node].Close() // the writes that are on their way are lost
	}
}

// cut interrupts the link between the two nodes for a while.
func (h *redelivery) cut() {
	h.Cut(h.giver, h.receiver)
	h.Cut(h.receiver, h.giver)
	h.Network().ResetStreams(h.Node(h.giver).Host(), h.Node(h.receiver).Host())
	time.Sleep(time.Second)
	h.Heal()
}

// Guarantee 7, "Give before you withdraw": a member of a shared group leaves with QoS 1 and 2
// messages, both sent and queued. Whichever step of redelivering them a fault interrupts, each
// message reaches a member, those of QoS 2 exactly once. The QoS 2 message that was sent stays with
// its member [MQTT-4.8.2-5].
func TestRedeliveryLosesNothingAtAnyStep(t *testing.T) {
	faults := map[string]func(h *redelivery){
		"giver is killed":    func(h *redelivery) { h.kill(h.giver) },
		"receiver is killed": func(h *redelivery) { h.kill(h.receiver) },
		"link is cut":        (*redelivery).cut,
	}
	for where, shared := range bubble.Stores(t) {
		for name, fault := range longtest.SomeOf(t, 1, faults) {
			t.Run(where+"/"+name, func(t *testing.T) {
				atEveryStep(t, func(t *testing.T, step int) bool {
					return breakRedelivery(t, newRedelivery(t, shared), step, fault)
				})
			})
		}
	}
}

func newRedelivery(t *testing.T, shared bool) *redelivery {
	t.Helper()
	h := new(redelivery)
	if shared {
		h.Cluster, h.stores = withFarStore(t)
	} else {
		h.Cluster = clustertest.New(t, 3, bubble.LocalFirst())
	}
	r := bubble.RolesOf(t, h.Cluster)
	h.giver = r.Publisher
	h.receiver = r.Other
	h.leader = r.Leader
	return h
}

// breakRedelivery reports whether the messages had been redelivered and delivered before the fault.
func breakRedelivery(t *testing.T, h *redelivery, step int, fault func(*redelivery)) (ended bool) {
	leaver := mqtt.Connect(t, h.Cluster, h.giver, "first", mqtt.Expiry(3600),
		func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(2)) })
	leaver.Subscribe(2, "$share/g/t")
	pub := mqtt.Connect(t, h.Cluster, h.leader, "pub", mqtt.Clean)
	for i, payload := range []string{"sent 1", "sent 2", "queued 1", "queued 2"} {
		require.Equal(t, packets.Success, pub.Publish(packets.QoS(1+i%2), "t", payload))
	}
	require.Equal(t, "sent 1", string(leaver.NextPublish().Payload))
	require.Equal(t, "sent 2", string(leaver.NextPublish().Payload))
	second := startDevice(t, "second", packets.V5, firstOf(h.Cluster, h.receiver, h.leader))
	second.subscribe("$share/g/t")
	// The way of the messages is the longest, so that a withdrawal that did not wait for them would
	// be stored before they arrive.
	bubble.DelayAll(h.Cluster, hop)
	h.Network().SetDelay(h.Node(h.giver).Host(), h.Node(h.receiver).Host(), 3*hop)

	leaver.Close()
	awaitStep(step)
	got, idle := second.state()
	ended = len(got) == 3 && idle
	fault(h)

	bubble.DelayAll(h.Cluster, 0)
	time.Sleep(5 * time.Second) // until a node that was killed has a successor
	first := startDevice(t, "first", packets.V5, firstOf(h.Cluster, h.giver, h.leader))
	time.Sleep(3 * time.Second)
	a, firstIdle := first.state()
	b, secondIdle := second.state()
	require.Positive(t, a["sent 1"]+b["sent 1"], "first %v, second %v", a, b)
	require.Positive(t, a["queued 1"]+b["queued 1"], "first %v, second %v", a, b)
	require.Equal(t, 1, a["queued 2"]+b["queued 2"], "first %v, second %v", a, b)
	require.Equal(t, []int{1, 0}, []int{a["sent 2"], b["sent 2"]}, "first %v, second %v", a, b)
	require.True(t, firstIdle && secondIdle, "a session is gone, or an exchange is not complete")
	return ended
}

// Guarantee 7, "Give before you withdraw": the session of a member ends while its node cannot reach
// the other member, and its client connects again. Then its node is killed. The new session must
// not have replaced the stored one, which has the only copy of its messages.
func TestReturningMemberDoesNotEraseWhatItHasLeft(t *testing.T) {
	for where, shared := range bubble.Stores(t) {
		for to, same := range map[string]bool{"same node": true, "other node": false} {
			t.Run(where+"/"+to, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					returnDuringRedelivery(t, newRedelivery(t, shared), same)
				})
			})
		}
	}
}

func returnDuringRedelivery(t *testing.T, h *redelivery, toSameNode bool) {
	leaver := mqtt.Connect(t, h.Cluster, h.giver, "first", mqtt.Clean,
		func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(1)) })
	leaver.Subscribe(2, "$share/g/t")
	pub := mqtt.Connect(t, h.Cluster, h.leader, "pub", mqtt.Clean)
	require.Equal(t, packets.Success, pub.Publish(1, "t", "sent"))
	require.Equal(t, packets.Success, pub.Publish(2, "t", "queued"))
	leaver.NextPublish()
	second := mqtt.Connect(t, h.Cluster, h.receiver, "second", mqtt.Expiry(3600))
	second.Subscribe(2, "$share/g/t")
	time.Sleep(time.Second) // who is connected is told in the background

	h.Cut(h.giver, h.receiver)
	h.Cut(h.receiver, h.giver)
	leaver.Close()
	time.Sleep(time.Second)
	node := h.leader
	if toSameNode {
		node = h.giver
	}
	mqtt.SendConnect(mqtt.Dial(t, h.Cluster, node), "first", mqtt.Clean)
	time.Sleep(11 * time.Second) // less than it takes until the leader relays the connection
	second.ExpectNoMessage(time.Second)
	h.kill(h.giver)
	h.Network().ResetStreams(h.Node(h.giver).Host(), h.Node(h.receiver).Host())
	h.Heal()

	got := []string{string(second.Receive().Payload), string(second.Receive().Payload)}
	require.ElementsMatch(t, []string{"sent", "queued"}, got)
	mqtt.Connect(t, h.Cluster, h.leader, "first", mqtt.Clean)
}

// share makes the first member of a group get a message, which it does not acknowledge. Then
// another member connects to another node.
func share(t *testing.T, c *clustertest.Cluster, r bubble.Roles, first mqtt.ConnectOption,
) (has, other *mqtttest.Client) {
	t.Helper()
	has = mqtt.Connect(t, c, r.Publisher, "first", first)
	has.Subscribe(1, "$share/g/t")
	pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
	require.False(t, pub.Publish(1, "t", "kept").IsError())
	mqtttest.Expect[*packets.Publish](has)
	other = mqtt.Connect(t, c, r.Other, "other", mqtt.Expiry(600))
	other.Subscribe(1, "$share/g/t")
	time.Sleep(time.Second)
	return has, other
}

// leave is share, but the first member leaves, and its session ends. The other member is on a node
// that cannot be reached from there.
func leave(t *testing.T, c *clustertest.Cluster, r bubble.Roles) (other *mqtttest.Client) {
	t.Helper()
	first, other := share(t, c, r, mqtt.Clean)
	c.Network().Cut(c.Node(r.Publisher).Name, c.Node(r.Other).Name)
	first.Disconnect()
	return other
}

// Guarantee 7: the message belongs to the group until a member has it, however long that takes. So
// it is not lost when the node of the first member fails.
func TestGroupKeepsWhatASessionHasLeft(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		other := leave(t, c, r)
		other.ExpectNoMessage(12 * time.Second)
		c.Kill(r.Publisher)
		require.Equal(t, "kept", string(other.Receive().Payload))
	})
}

// The client can connect again before another member has the message.
func TestClientReturnsBeforeItsGroupHasTheRest(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		leave(t, c, r)
		time.Sleep(7 * time.Second)
		began := time.Now()
		mqtt.Connect(t, c, r.Publisher, "first", mqtt.Clean)
		require.Less(t, time.Since(began), 6*time.Second)
	})
}

// The connection of the first member ends although no other member has the message yet.
func TestConnectionEndsBeforeItsGroupHasTheRest(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		leave(t, c, r)
		time.Sleep(7 * time.Second)
		require.Equal(t, 1, c.Node(r.Publisher).Broker().Metrics().ConnectionsOpen, "that of pub")
	})
}

// A node that cannot reach another one stops all the same. The message stays in the log, and the
// other member gets it from there.
func TestStopWithoutALinkToTheNextMember(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		other := leave(t, c, r)
		time.Sleep(7 * time.Second)
		began := time.Now()
		c.Stop(r.Publisher)
		require.Less(t, time.Since(began), 20*time.Second)
		require.Equal(t, "kept", string(other.Receive().Payload))
	})
}

// While the message is on the way to the next member over a slow link, the client connects to a
// third node, and then the node that has the message fails.
func TestGroupKeepsTheRestOfAClientThatReturnsElsewhere(t *testing.T) {
	for name, opt := range map[string]mqtt.ConnectOption{
		"new session": mqtt.Clean, "old session": mqtt.Expiry(0),
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				first, other := share(t, c, r, mqtt.Clean)
				c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Other).Name, bubble.Slow)
				first.Disconnect()
				mqtt.Connect(t, c, r.Leader, "first", opt)
				c.Kill(r.Publisher)
				require.Equal(t, "kept", string(other.Receive().Payload))
			})
		})
	}
}

// The first member accepts only one message at a time, so the second one was never sent. Its
// successor knows that, and can redeliver even a message with QoS 2.
func TestStopWithAQueuedMessageForTheNextMember(t *testing.T) {
	for name, expiry := range map[string]uint32{
		"session expires later": 3, "session ends with its connection": 0,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				first := mqtt.Connect(t, c, r.Publisher, "first", mqtt.Expiry(expiry),
					func(p *packets.Connect) {
						p.Properties.ReceiveMaximum = packets.Some(uint16(1))
					})
				first.Subscribe(2, "$share/g/t")
				pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(600))
				require.False(t, pub.Publish(2, "t", "sent").IsError())
				require.False(t, pub.Publish(2, "t", "queued").IsError())
				require.Equal(t, "sent", string(first.NextPublish().Payload))
				other := mqtt.Connect(t, c, r.Other, "other", mqtt.Expiry(600))
				other.Subscribe(2, "$share/g/t")
				time.Sleep(time.Second)
				c.Network().Cut(c.Node(r.Publisher).Name, c.Node(r.Other).Name)
				first.Disconnect()
				time.Sleep(7 * time.Second)
				c.Stop(r.Publisher)
				require.Equal(t, "queued", string(other.Receive().Payload))
			})
		})
	}
}

// The node of a disconnected member fails while its message is on the way to the next one. The
// successor redelivers the message.
func TestSuccessorRedeliversWhatADisconnectedMemberHas(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		first, other := share(t, c, r, mqtt.Expiry(3600))
		c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Other).Name, bubble.Slow)
		first.Send(&packets.Disconnect{})
		time.Sleep(300 * time.Millisecond)
		c.Kill(r.Publisher)
		require.Equal(t, "kept", string(other.Receive().Payload))
	})
}

// A message waits for a member that has disconnected. The next member that connects gets it, on the
// same node or on another one.
func TestNextMemberGetsWhatWaitsForADisconnectedOne(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		for node := range 3 {
			topic := fmt.Sprint("t", node)
			first := mqtt.Connect(t, c, 0, "first", mqtt.Expiry(3600))
			first.Subscribe(1, "$share/g/"+topic)
			first.Disconnect()
			pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
			require.False(t, pub.Publish(1, topic, "waits").IsError())
			next := mqtt.Connect(t, c, node, "next", mqtt.Expiry(3600))
			next.Subscribe(1, "$share/g/"+topic)
			require.Equal(t, "waits", string(next.Receive().Payload))
		}
	})
}

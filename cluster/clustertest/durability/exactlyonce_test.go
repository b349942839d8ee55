//go:build integration

package durability_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// In these tests, the node of a publisher with a persistent session fails at different moments of a
// QoS 2 exchange. Each subscriber must get the message exactly once (guarantees 4 and 5,
// [MQTT-4.3.3-10]).

// exchange is a QoS 2 message that its publisher may send several times.
type exchange struct {
	p      *packets.Publish
	client string
}

func begin(pub *mqtttest.Client, id, topic string) *exchange {
	x := &exchange{
		&packets.Publish{TopicName: topic, QoS: 2, PacketID: 7, Payload: []byte("once")},
		id,
	}
	pub.Send(x.p)
	return x
}

// again connects the publisher to another node and repeats the message. If whole is set, it also
// completes the exchange.
func (x *exchange) again(t *testing.T, c *clustertest.Cluster, node int, whole bool) *mqtttest.Client {
	t.Helper()
	pub := mqtt.Connect(t, c, node, x.client, mqtt.Expiry(600))
	require.True(t, pub.Ack.SessionPresent)
	x.p.Dup = true
	pub.Send(x.p)
	if whole {
		x.finish(pub)
	}
	return pub
}

func (x *exchange) finish(pub *mqtttest.Client) {
	pub.T.Helper()
	rec := mqtttest.Expect[*packets.PubRec](pub)
	require.Equal(pub.T, x.p.PacketID, rec.PacketID)
	require.False(pub.T, rec.ReasonCode.IsError(), "%s", rec.ReasonCode)
	pub.Send(&packets.PubRel{PacketID: x.p.PacketID})
	require.Equal(pub.T, packets.Success, mqtttest.Expect[*packets.PubComp](pub).ReasonCode)
}

// The publisher's node fails before any other node has heard of the message. When the publisher
// repeats the message on another node, all subscribers get it.
func TestPublisherLostBeforeRouting(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		guest := mqtt.Connect(t, c, r.Other, "guest", mqtt.Clean)
		persistent := mqtt.Connect(t, c, r.Publisher, "lasting", mqtt.Expiry(600))
		guest.Subscribe(2, "t")
		persistent.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		c.Partition([]int{r.Publisher}, []int{r.Other, r.Leader})
		x := begin(pub, "pub", "t")
		time.Sleep(100 * time.Millisecond)
		c.Kill(r.Publisher)
		c.Heal()
		x.again(t, c, r.Other, true)
		mqtt.Once(guest)
		mqtt.Once(mqtt.Connect(t, c, r.Leader, "lasting", mqtt.Expiry(600)))
	})
}

// The publisher's node fails when one subscriber has the message, and the node of another one does
// not. The message must not count as published, so that the second subscriber gets it when the
// publisher repeats it.
func TestPublisherLostWhileRouting(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		guest := mqtt.Connect(t, c, r.Other, "guest", mqtt.Clean)
		near := mqtt.Connect(t, c, r.Leader, "near", mqtt.Clean)
		guest.Subscribe(2, "t")
		near.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		bubble.Delay(c, r.Other, r.Publisher)
		x := begin(pub, "pub", "t")
		require.Equal(t, "once", string(near.Receive().Payload))
		time.Sleep(100 * time.Millisecond)
		c.Kill(r.Publisher)
		x.again(t, c, r.Leader, true)
		mqtt.Once(guest)
		near.ExpectNoMessage(time.Second)
	})
}

// All subscribers have the message, and the publisher's node fails before it knows this. The
// publisher repeats the message on each of the remaining nodes, and no subscriber gets it twice.
func TestPublisherLostAfterRouting(t *testing.T) {
	for _, at := range []string{"other", "leader"} {
		for _, moves := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/subscriber moves %t", at, moves), func(t *testing.T) {
				bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
					r := bubble.RolesOf(t, c)
					to := map[string]int{"other": r.Other, "leader": r.Leader}[at]
					guest := mqtt.Connect(t, c, r.Other, "guest", mqtt.Clean)
					low := mqtt.Connect(t, c, r.Other, "low", mqtt.Clean)
					guest.Subscribe(2, "t")
					low.Subscribe(0, "t")
					persistent := mqtt.Connect(t, c, r.Other, "lasting", mqtt.Expiry(600))
					away := mqtt.Connect(t, c, r.Other, "away", mqtt.Expiry(600))
					persistent.Subscribe(2, "t")
					away.Subscribe(2, "t")
					away.Disconnect()
					least := mqtt.Connect(t, c, r.Other, "least", mqtt.Expiry(600))
					least.Subscribe(1, "t")
					local, err := c.Node(r.Other).Broker().Subscribe(t.Context(), []string{"t"},
						shoal.SubscribeOptions{QoS: 2})
					require.NoError(t, err)
					defer func() { require.NoError(t, local.Close()) }()
					pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
					bubble.Delay(c, r.Publisher, r.Other, r.Leader)
					x := begin(pub, "pub", "t")
					require.Equal(t, "once", string(guest.Receive().Payload))
					require.Equal(t, "once", string(low.Receive().Payload))
					// and acknowledges it: nothing of it is left in the session
					require.Equal(t, "once", string(persistent.Receive().Payload))
					// perhaps before any other node has heard of it
					require.Equal(t, "once", string(least.Receive().Payload))
					_, err = local.Next(t.Context())
					require.NoError(t, err)
					c.Kill(r.Publisher)
					if moves {
						persistent = mqtt.Connect(t, c, r.Leader, "lasting", mqtt.Expiry(600))
						least = mqtt.Connect(t, c, r.Leader, "least", mqtt.Expiry(600))
						require.True(t, persistent.Ack.SessionPresent)
						require.True(t, least.Ack.SessionPresent)
					}
					x.again(t, c, to, true)
					for _, s := range []*mqtttest.Client{guest, low, persistent, least} {
						s.ExpectNoMessage(time.Second)
					}
					mqtt.Once(mqtt.Connect(t, c, r.Leader, "away", mqtt.Expiry(600)))
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					_, err = local.Next(ctx)
					require.ErrorIs(t, err, context.DeadlineExceeded)
				})
			})
		}
	}
}

// The publisher's node fails together with subscribers whose sessions have the message. A
// subscriber on another node has it too. When the publisher repeats the message, each of them has
// it once.
func TestPublisherLostWithSubscribers(t *testing.T) {
	for _, taken := range []bool{false, true} {
		t.Run(fmt.Sprintf("taken %t", taken), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				persistent := mqtt.Connect(t, c, r.Publisher, "lasting", mqtt.Expiry(600))
				guest := mqtt.Connect(t, c, r.Other, "guest", mqtt.Clean)
				persistent.Subscribe(2, "t")
				guest.Subscribe(2, "t")
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
				bubble.Delay(c, r.Publisher, r.Other)
				x := begin(pub, "pub", "t")
				require.Equal(t, "once", string(guest.Receive().Payload))
				if taken {
					require.Equal(t, "once", string(persistent.Receive().Payload))
				} else {
					persistent.NextPublish()
				}
				c.Kill(r.Publisher)
				x.again(t, c, r.Other, true)
				guest.ExpectNoMessage(time.Second)
				persistent = mqtt.Connect(t, c, r.Leader, "lasting", mqtt.Expiry(600))
				require.True(t, persistent.Ack.SessionPresent)
				if !taken {
					// the one that was in flight
					require.Equal(t, "once", string(persistent.Receive().Payload))
				}
				persistent.ExpectNoMessage(time.Second)
			})
		})
	}
}

// The publisher's node fails, and so does the second node, on which the publisher repeats the
// message. The publisher completes the exchange on a third node.
func TestPublishersSuccessorFails(t *testing.T) {
	bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		first, second := bubble.RolesOf(t, c).Publisher, bubble.RolesOf(t, c).Other
		var rest []int
		for i := range 5 {
			if i != first && i != second {
				rest = append(rest, i)
			}
		}
		guest := mqtt.Connect(t, c, rest[0], "guest", mqtt.Clean)
		persistent := mqtt.Connect(t, c, rest[1], "lasting", mqtt.Expiry(600))
		guest.Subscribe(2, "t")
		persistent.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, first, "pub", mqtt.Expiry(600))
		bubble.Delay(c, first, second, rest[0], rest[1], rest[2])
		x := begin(pub, "pub", "t")
		require.Equal(t, "once", string(guest.Receive().Payload))
		require.Equal(t, "once", string(persistent.Receive().Payload))
		c.Kill(first)
		successor := mqtt.Connect(t, c, second, "pub", mqtt.Expiry(600))
		require.True(t, successor.Ack.SessionPresent)
		bubble.Delay(c, second, rest...)
		x.p.Dup = true
		successor.Send(x.p)
		time.Sleep(100 * time.Millisecond)
		c.Kill(second)
		x.again(t, c, rest[2], true)
		guest.ExpectNoMessage(time.Second)
		persistent.ExpectNoMessage(time.Second)
	})
}

// The nodes of the publisher and of the subscriber fail at the same time. The subscriber had
// received nothing, had received the message, or had completed the exchange.
func TestPublisherAndSubscriberLost(t *testing.T) {
	for _, has := range []string{"nothing", "the message", "completed it"} {
		t.Run(has, func(t *testing.T) {
			bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				persistent := mqtt.Connect(t, c, r.Other, "lasting", mqtt.Expiry(600))
				watch := mqtt.Connect(t, c, r.Leader, "watch", mqtt.Clean)
				persistent.Subscribe(2, "t")
				watch.Subscribe(2, "t")
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
				for i := range 5 {
					if i != r.Publisher {
						bubble.Delay(c, r.Publisher, i)
					}
				}
				if has == "nothing" {
					c.Network().Cut(c.Node(r.Publisher).Name, c.Node(r.Other).Name)
				}
				x := begin(pub, "pub", "t")
				require.Equal(t, "once", string(watch.Receive().Payload))
				switch has {
				case "the message":
					persistent.NextPublish()
				case "completed it":
					require.Equal(t, "once", string(persistent.Receive().Payload))
				}
				c.Kill(r.Publisher)
				c.Kill(r.Other)
				c.Heal()
				x.again(t, c, r.Leader, true)
				watch.ExpectNoMessage(time.Second)
				persistent = mqtt.Connect(t, c, r.Leader, "lasting", mqtt.Expiry(600))
				require.True(t, persistent.Ack.SessionPresent)
				if has != "completed it" {
					require.Equal(t, "once", string(persistent.Receive().Payload))
				}
				persistent.ExpectNoMessage(time.Second)
			})
		})
	}
}

// A member of a shared group has the message, and the publisher repeats it on another node, which
// would choose another member. The group must not get the message twice [MQTT-4.8.2-4].
func TestPublisherLostWithGroup(t *testing.T) {
	for _, lasts := range []bool{false, true} {
		for round := range longtest.Or(t, 2, 4) { // the choice is by chance
			t.Run(fmt.Sprintf("members last %t/%d", lasts, round), func(t *testing.T) {
				bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
					r := bubble.RolesOf(t, c)
					var members []*mqtttest.Client
					for i, node := range []int{r.Other, r.Leader} {
						how := mqtt.Clean
						if lasts {
							how = mqtt.Expiry(600)
						}
						m := mqtt.Connect(t, c, node, fmt.Sprint("member", i), how)
						m.Subscribe(2, "$share/g/t")
						members = append(members, m)
					}
					pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
					bubble.Delay(c, r.Publisher, r.Other, r.Leader)
					x := begin(pub, "pub", "t")
					time.Sleep(100 * time.Millisecond)
					c.Kill(r.Publisher)
					x.again(t, c, []int{r.Other, r.Leader}[round%2], true)
					got := 0
					for _, m := range members {
						if p, err := m.Read(time.Second); err == nil {
							require.IsType(t, &packets.Publish{}, p)
							got++
						}
					}
					require.Equal(t, 1, got, "members that had the message")
				})
			})
		}
	}
}

// A retained message is repeated after a newer one was published. It must not replace the newer
// one.
func TestRepetitionIsNotRetained(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		other := mqtt.Connect(t, c, r.Other, "second", mqtt.Clean)
		bubble.Delay(c, r.Publisher, r.Other, r.Leader)
		x := &exchange{&packets.Publish{
			TopicName: "t", QoS: 2, PacketID: 7, Retain: true,
			Payload: []byte("first"),
		}, "pub"}
		pub.Send(x.p)
		time.Sleep(50 * time.Millisecond)
		require.Equal(t, packets.NoMatchingSubscribers, other.PublishRetained(1, "t", "second"))
		c.Kill(r.Publisher)
		x.again(t, c, r.Leader, true)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		require.Equal(t, "second", string(sub.Receive().Payload))
	})
}

// The publisher connects to another node and repeats its message while the first transmission is
// still on its way to the subscriber's node. The delay is longer than all timeouts. The subscriber
// gets the message once.
func TestPublisherMovesWhileMessageTravels(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		guest := mqtt.Connect(t, c, r.Other, "guest", mqtt.Clean)
		guest.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		require.False(t, pub.Publish(1, "t", "connects the nodes").IsError())
		guest.Receive()
		c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Other).Name, 3*time.Second)
		x := begin(pub, "pub", "t")
		time.Sleep(50 * time.Millisecond)
		x.again(t, c, r.Leader, true)
		require.Equal(t, "once", string(guest.Receive().Payload))
		guest.ExpectNoMessage(10 * time.Second)
	})
}

// Guarantees 4, 5 and 7: a subscriber has completed the exchange of a QoS 2 message. Its node fails
// before the publisher's node knows that the message was accepted. Nobody gets the message again
// [MQTT-4.3.3-10], even if the publisher's session ends with its connection, so that no other node
// knows of its exchange.
func TestSubscriberLostAfterCompletion(t *testing.T) {
	for _, lasts := range []bool{false, true} {
		for _, filter := range []string{"t", "$share/g/t"} {
			how := mqtt.Clean
			if lasts {
				how = mqtt.Expiry(600)
			}
			t.Run(fmt.Sprintf("%s/publisher lasts %t", filter, lasts), func(t *testing.T) {
				bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
					r := bubble.RolesOf(t, c)
					sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
					sub.Subscribe(2, filter)
					pub := mqtt.Connect(t, c, r.Publisher, "pub", how)
					bubble.Delay(c, r.Publisher, r.Other)
					x := begin(pub, "pub", "t")
					require.Equal(t, "once", string(sub.Receive().Payload))
					time.Sleep(100 * time.Millisecond) // its node tells the others that it is over
					member := mqtt.Connect(t, c, r.Leader, "member", mqtt.Clean)
					member.Subscribe(2, "$share/g/t")
					c.Kill(r.Other)
					sub = mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(600))
					require.True(t, sub.Ack.SessionPresent)
					x.finish(pub)
					require.Equal(t, packets.Success, pub.Publish(2, "t", "later"))
					for _, s := range []*mqtttest.Client{sub, member} {
						if p, err := s.Read(5 * time.Second); err == nil {
							require.Equal(t, "later", string(p.(*packets.Publish).Payload))
						}
						s.ExpectNoMessage(time.Second)
					}
				})
			})
		}
	}
}

// A publisher uses the packet identifier of a completed exchange for the next message. This message
// must not be taken for a repetition of the first one, not even if its first transmission was lost
// and it arrives with DUP.
func TestIdentifierUsedAgain(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		guest := mqtt.Connect(t, c, r.Other, "guest", mqtt.Clean)
		persistent := mqtt.Connect(t, c, r.Other, "lasting", mqtt.Expiry(600))
		guest.Subscribe(2, "t")
		persistent.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		bubble.Delay(c, r.Publisher, r.Other, r.Leader)
		x := begin(pub, "pub", "t")
		require.Equal(t, "once", string(guest.Receive().Payload))
		c.Kill(r.Publisher)
		pub = x.again(t, c, r.Other, true)
		for i := range 3 {
			x.p.Dup = false
			x.p.Payload = fmt.Append(nil, i)
			pub.Send(x.p)
			x.finish(pub)
			require.Equal(t, fmt.Sprint(i), string(guest.Receive().Payload))
			pub.Close() // before what comes next has left
			x.p.Payload = fmt.Append(nil, "lost on the way ", i)
			pub = x.again(t, c, []int{r.Leader, r.Other}[i%2], true)
			require.Equal(t, string(x.p.Payload), string(guest.Receive().Payload))
		}
		guest.ExpectNoMessage(time.Second)
		for _, want := range []string{
			"once", "0", "lost on the way 0", "1", "lost on the way 1",
			"2", "lost on the way 2",
		} {
			require.Equal(t, want, string(persistent.Receive().Payload))
		}
		persistent.ExpectNoMessage(time.Second)
	})
}

// A session moves with a message whose exchange with the publisher is complete. The new owner must
// not treat that exchange as open: the publisher's next message with the same identifier is a new
// one, even if it is repeated after the failure of a node.
func TestIdentifierUsedAgainAfterMove(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		persistent := mqtt.Connect(t, c, r.Other, "lasting", mqtt.Expiry(600))
		persistent.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		x := begin(pub, "pub", "t")
		x.finish(pub)
		require.Equal(t, "once", string(persistent.NextPublish().Payload)) // and does not acknowledge it
		persistent = mqtt.Connect(t, c, r.Leader, "lasting", mqtt.Expiry(600))
		require.True(t, persistent.Ack.SessionPresent)
		require.Equal(t, "once", string(persistent.NextPublish().Payload))
		time.Sleep(time.Second)

		x.p.Payload = []byte("another")
		c.Partition([]int{r.Publisher}, []int{r.Other, r.Leader})
		pub.Send(x.p)
		time.Sleep(100 * time.Millisecond)
		c.Kill(r.Publisher)
		c.Heal()
		x.again(t, c, r.Other, true)
		require.Equal(t, "another", string(persistent.Receive().Payload))
	})
}

// The same after all nodes were restarted with the data in the shared store, and after the failure
// of the node that had loaded all sessions.
func TestIdentifierUsedAgainAfterColdStart(t *testing.T) {
	for _, node := range []int{1, 2} { // one of which takes over the session
		t.Run(fmt.Sprint("publisher at ", node), func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
				persistent := mqtt.Connect(t, c, 0, "lasting", mqtt.Expiry(36000))
				persistent.Subscribe(2, "t")
				persistent.Disconnect()
				pub := mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(36000))
				x := begin(pub, "pub", "t")
				x.finish(pub)
				restartAll(c)
				c.Kill(0)
				pub = mqtt.Connect(t, c, node, "pub", mqtt.Expiry(36000))
				require.True(t, pub.Ack.SessionPresent)
				c.StartAgain(0)
				c.AwaitServing(0)

				x.p.Payload = []byte("another")
				c.Partition([]int{node}, []int{0, 3 - node})
				pub.Send(x.p)
				time.Sleep(100 * time.Millisecond)
				c.Kill(node)
				c.Heal()
				x.again(t, c, 0, true)
				persistent = mqtt.Connect(t, c, 0, "lasting", mqtt.Expiry(36000))
				require.True(t, persistent.Ack.SessionPresent)
				require.Equal(t, "once", string(persistent.Receive().Payload))
				require.Equal(t, "another", string(persistent.Receive().Payload))
			})
		})
	}
}

// A publisher repeats its message without DUP, and then uses the identifier for new messages.
func TestRepetitionWithoutDup(t *testing.T) {
	for _, expiry := range []uint32{0, 600} {
		t.Run(fmt.Sprint("expiry ", expiry), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
				sub.Subscribe(2, "t")
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
				bubble.Delay(c, r.Publisher, r.Other, r.Leader)
				x := begin(pub, "pub", "t")
				sub.ExpectPublish("t", "once")
				c.Kill(r.Publisher)

				pub = mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(expiry))
				for _, payload := range []string{"once", "second", "third"} {
					x.p.Payload = []byte(payload)
					pub.Send(x.p)
					x.finish(pub)
				}
				sub.ExpectPublish("t", "second")
				sub.ExpectPublish("t", "third")
				sub.ExpectNoMessage(time.Second)
			})
		})
	}
}

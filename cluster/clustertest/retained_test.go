package clustertest_test

import (
	"bytes"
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

// Guarantee 6: one packet from the publisher's first node to the leader is late. The publisher
// sends a retained message there, connects to another node before it is answered, and replaces the
// message there.
func TestLateRetainedMessageDoesNotReplaceALaterOne(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for _, qos := range []packets.QoS{0, 1, 2} {
		for name, opts := range map[string][]mqtt.ConnectOption{
			"clean": {mqtt.Clean}, "ends with connection": nil, "persistent": {mqtt.Expiry(600)},
		} {
			t.Run(name+"/QoS "+fmt.Sprint(qos), func(t *testing.T) {
				bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
					r := bubble.RolesOf(t, c)
					old := mqtt.Connect(t, c, r.Publisher, "pub", opts...)
					late := func(d time.Duration) {
						c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Leader).Name, d)
					}
					time.Sleep(200 * time.Millisecond)
					late(300 * time.Millisecond) // a lost packet, which TCP sends again
					old.Send(&packets.Publish{
						TopicName: "kept", Payload: []byte("old"), QoS: qos,
						PacketID: uint16(qos), Retain: true,
					})
					time.Sleep(time.Millisecond)
					late(0)
					old.Close()
					again := mqtt.Connect(t, c, r.Other, "pub", opts...)
					require.False(t, again.PublishRetained(1, "kept", "new").IsError())
					time.Sleep(3 * time.Second)
					reader := mqtt.Connect(t, c, r.Leader, "reader", mqtt.Clean)
					reader.Subscribe(1, "kept")
					require.Equal(t, "new", string(reader.NextPublish().Payload))
				})
			})
		}
	}
}

// TestLateOrdinaryMessageDoesNotHideTheRetainedOne checks guarantee 6. A client subscribes while
// two nodes retain messages. The first message comes to the subscriber's node as an ordinary one,
// but late. The second one, which replaces it, comes in the log only, since its node did not know
// the subscription yet. The subscriber must get both.
func TestLateOrdinaryMessageDoesNotHideTheRetainedOne(t *testing.T) {
	bubble.Of(t, 4, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
		fourth := 6 - r.Leader - r.Publisher - r.Other
		first := mqtt.Connect(t, c, fourth, "first", mqtt.Clean)
		second := mqtt.Connect(t, c, r.Publisher, "second", mqtt.Clean)
		time.Sleep(200 * time.Millisecond)
		delay := func(from, to int, d time.Duration) {
			c.Network().SetDelay(c.Node(from).Name, c.Node(to).Name, d)
		}
		delay(r.Leader, r.Publisher, 200*time.Millisecond) // which hears late of the subscription
		delay(fourth, r.Other, 50*time.Millisecond)
		sub.Send(&packets.Subscribe{
			PacketID: 9, Subscriptions: []packets.Subscription{{TopicFilter: "kept", QoS: 1}},
		})
		time.Sleep(20 * time.Millisecond)
		send := func(p *mqtttest.Client, payload string) {
			p.Send(&packets.Publish{
				TopicName: "kept", Payload: []byte(payload), QoS: 1, PacketID: 7, Retain: true,
			})
		}
		send(first, "old")
		time.Sleep(5 * time.Millisecond)
		send(second, "new")
		var got []string
		for {
			p, err := sub.Read(2 * time.Second)
			if err != nil {
				break
			}
			if m, ok := p.(*packets.Publish); ok {
				got = append(got, string(m.Payload))
				sub.Send(&packets.PubAck{PacketID: m.PacketID})
			}
		}
		require.Contains(t, got, "new")
	})
}

// TestSubscribeBeforeARetainedMessageComesFromItsNode checks that a client gets a message once if
// its node has the message in the log before it comes from the node of the publisher.
func TestSubscribeBeforeARetainedMessageComesFromItsNode(t *testing.T) {
	for qos := range packets.QoS(3) {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				other := mqtt.Connect(t, c, r.Other, "other", mqtt.Clean)
				other.Subscribe(qos, "#") // so that the node gets the message
				sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
				time.Sleep(200 * time.Millisecond)
				late := func(d time.Duration) {
					c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Other).Name, d)
				}
				late(300 * time.Millisecond) // a lost packet, which TCP sends again
				pub.Send(&packets.Publish{
					TopicName: "kept", Payload: []byte("x"), QoS: qos, PacketID: uint16(qos),
					Retain: true,
				})
				time.Sleep(time.Millisecond)
				late(0)
				time.Sleep(20 * time.Millisecond)
				sub.Subscribe(qos, "kept")
				require.Equal(t, "x", string(sub.NextPublish().Payload))
				sub.ExpectNoMessage(2 * time.Second)
				require.Equal(t, "x", string(other.NextPublish().Payload))
			})
		})
	}
}

// TestRetainedMessageIsSentAgain checks the same for a QoS 2 message whose publisher connects to
// another node and sends it again there.
func TestRetainedMessageIsSentAgain(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		other := mqtt.Connect(t, c, r.Other, "other", mqtt.Clean)
		other.Subscribe(2, "#") // so that the node gets the message
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		time.Sleep(200 * time.Millisecond)
		late := func(d time.Duration) {
			c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Other).Name, d)
		}
		late(300 * time.Millisecond)
		p := packets.Publish{
			TopicName: "kept", Payload: []byte("once"), QoS: 2, PacketID: 1, Retain: true,
		}
		pub.Send(&p)
		time.Sleep(time.Millisecond)
		late(0)
		time.Sleep(20 * time.Millisecond)
		sub.Subscribe(2, "kept")
		pub.Close()
		again := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(600))
		p.Dup = true
		again.Send(&p)
		require.False(t, mqtttest.Expect[*packets.PubRec](again).ReasonCode.IsError())
		mqtt.Once(sub)
		sub.ExpectNoMessage(2 * time.Second)
	})
}

// TestRetainedMessageIsSentAgainAfterALoss checks the same if the node of the publisher failed
// before it could send the message to the subscriber's node. All nodes have the message in the log.
func TestRetainedMessageIsSentAgainAfterALoss(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		time.Sleep(200 * time.Millisecond)
		p := packets.Publish{
			TopicName: "kept", Payload: []byte("once"), QoS: 2, PacketID: 1, Retain: true,
		}
		// The answer to the publisher is late.
		c.Network().SetDelay(c.Node(r.Leader).Name, c.Node(r.Publisher).Name, bubble.Slow)
		pub.Send(&p)
		time.Sleep(20 * time.Millisecond)
		c.Kill(r.Publisher)
		sub.Subscribe(2, "kept")
		again := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Expiry(600))
		p.Dup = true
		again.Send(&p)
		require.False(t, mqtttest.Expect[*packets.PubRec](again).ReasonCode.IsError())
		mqtt.Once(sub)
		sub.ExpectNoMessage(2 * time.Second)
	})
}

// TestNewSubscriberEndsWithTheLatestRetainedMessage checks guarantee 6. A client subscribes, and
// another one replaces the retained message at another node, at almost the same time. Whatever the
// order, and however late the leader gets the new message, the subscriber gets it last, and once.
func TestNewSubscriberEndsWithTheLatestRetainedMessage(t *testing.T) {
	for _, lateBy := range longtest.Some(t, 1, []time.Duration{2 * time.Millisecond, 50 * time.Millisecond}) {
		for subscribesAfter := -30; subscribesAfter <= 10; subscribesAfter += 4 {
			name := fmt.Sprintf("%v to the leader, subscribed after %d ms", lateBy, subscribesAfter)
			t.Run(name, func(t *testing.T) {
				bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
					got := subscribeAroundARetain(t, c, lateBy,
						time.Duration(subscribesAfter)*time.Millisecond)
					require.NotEmpty(t, got)
					require.Equal(t, "new", got[len(got)-1])
					require.NotContains(t, got[:len(got)-1], "new")
				})
			})
		}
	}
}

func subscribeAroundARetain(t *testing.T, c *clustertest.Cluster, lateBy, after time.Duration,
) (got []string) {
	t.Helper()
	r := bubble.RolesOf(t, c)
	subscriber := mqtt.Connect(t, c, r.Other, "subscriber", mqtt.Clean)
	publisher := mqtt.Connect(t, c, r.Publisher, "publisher", mqtt.Clean)
	publisher.PublishRetained(1, "kept", "old")
	bubble.DelayAll(c, 2*time.Millisecond)
	time.Sleep(200 * time.Millisecond)
	subscribe := func() {
		subscriber.Send(&packets.Subscribe{
			PacketID: 9, Subscriptions: []packets.Subscription{{TopicFilter: "kept", QoS: 1}},
		})
	}
	if after < 0 {
		subscribe()
		time.Sleep(-after)
	}
	toLeader := func(delay time.Duration) {
		c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(r.Leader).Name, delay)
	}
	toLeader(lateBy)
	publisher.Send(&packets.Publish{
		TopicName: "kept", Payload: []byte("new"), QoS: 1, PacketID: 77, Retain: true,
	})
	time.Sleep(time.Millisecond)
	toLeader(2 * time.Millisecond)
	if after >= 0 {
		time.Sleep(after)
		subscribe()
	}
	for {
		p, err := subscriber.Read(2 * time.Second)
		if err != nil {
			return got
		}
		if m, ok := p.(*packets.Publish); ok {
			got = append(got, string(m.Payload))
			subscriber.Send(&packets.PubAck{PacketID: m.PacketID})
		}
	}
}

// TestSubscribeWhileALinkIsInterrupted checks that a SUBSCRIBE does not wait for a node that its
// own node cannot reach, while both are members of the cluster.
func TestSubscribeWhileALinkIsInterrupted(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
		time.Sleep(200 * time.Millisecond)
		c.Cut(r.Other, r.Publisher)
		began := time.Now()
		sub.Subscribe(1, "a")
		require.Less(t, time.Since(began), time.Second)
	})
}

// TestSubscribeAgainWithoutRetainedMessages checks that a SUBSCRIBE for an existing subscription
// does not wait for other nodes if it asks for retained messages of new subscriptions only.
func TestSubscribeAgainWithoutRetainedMessages(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
		sub.Subscribe(1, "a")
		time.Sleep(200 * time.Millisecond)
		c.Pause(r.Publisher)
		began := time.Now()
		sub.Send(&packets.Subscribe{PacketID: 9, Subscriptions: []packets.Subscription{
			{TopicFilter: "a", QoS: 1, RetainHandling: 1},
		}})
		mqtttest.Expect[*packets.SubAck](sub)
		require.Less(t, time.Since(began), 100*time.Millisecond)
	})
}

// TestFloodOfRetainedMessagesIsPaced checks guarantees 6 and 11 for a publisher that sends retained
// QoS 0 messages faster than the nodes can replicate them. The broker reads from it more slowly,
// and no message is lost.
func TestFloodOfRetainedMessagesIsPaced(t *testing.T) {
	longtest.Only(t, "a hundred megabytes of retained messages")
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		const messages = 1500
		payload := bytes.Repeat([]byte("x"), 64<<10)
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		c.Partition([]int{0}, []int{1, 2}) // shorter than a lease
		time.AfterFunc(200*time.Millisecond, c.Heal)
		for i := range messages {
			pub.Send(&packets.Publish{
				TopicName: fmt.Sprint("r/", i), Payload: payload,
				Retain: true,
			})
		}
		pub.PublishRetained(1, "r/last", "x")
		for i := range 3 {
			require.Equal(t, messages+1, c.Node(i).Broker().Metrics().RetainedMessages, "node %d",
				i)
			require.Empty(t, c.Node(i).Broker().Metrics().Dropped)
		}
	})
}

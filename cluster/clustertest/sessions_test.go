package clustertest_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 3, C2: a ClientID has only one connection in the whole cluster.
func TestOneOwner(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		first := mqtt.Connect(t, c, 0, "x", mqtt.Clean)
		second := mqtt.Connect(t, c, 1, "x", mqtt.Clean)
		require.Equal(t, packets.SessionTakenOver, first.AwaitEnd().ReasonCode)
		third := mqtt.Connect(t, c, 2, "x", mqtt.Clean)
		require.Equal(t, packets.SessionTakenOver, second.AwaitEnd().ReasonCode)
		third.Subscribe(1, "t")
		require.Equal(t, packets.Success, third.Publish(1, "t", "still here"))
		require.Equal(t, "still here", string(third.Receive().Payload))
	})
}

// Guarantee 3: if clients connect to all nodes at once with the same ClientID, exactly one
// connection remains.
func TestOneOwnerRace(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		for round := range 5 {
			var wg sync.WaitGroup
			conns := make([]*mqtttest.Client, 9)
			for i := range conns {
				conns[i] = mqtt.Dial(t, c, i%3)
				wg.Go(func() { mqtt.SendConnect(conns[i], "x", mqtt.Expiry(60)) })
			}
			wg.Wait()
			alive := 0
			for _, cl := range conns {
				for {
					p, err := cl.Read(3 * time.Second)
					if err != nil {
						break
					}
					if d, ok := p.(*packets.Disconnect); ok {
						require.Equal(t, packets.SessionTakenOver, d.ReasonCode)
					}
				}
				_ = cl.Conn.SetReadDeadline(time.Time{})
				if _, err := cl.Conn.Write([]byte{0xC0, 0}); err != nil {
					continue
				}
				if p, err := cl.Read(time.Second); err == nil {
					require.IsType(t, &packets.PingResp{}, p)
					alive++
				}
			}
			require.Equal(t, 1, alive, "round %d: connections that are alive", round)
			for _, cl := range conns {
				cl.Close()
			}
		}
	})
}

// Guarantee 4: a session moves with its subscriptions, its queue and the messages in flight, in
// order and exactly once.
func TestSessionMoves(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "x", mqtt.Expiry(600))
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		require.False(t, sub.Ack.SessionPresent)
		sub.Subscribe(2, "q/#")
		for _, p := range mqtt.Numbered(10) {
			pub.Publish(1, "q/1", p)
			pub.Publish(2, "q/2", p)
		}
		a, b := sub.NextPublish(), sub.NextPublish() // in flight: a QoS 1, b QoS 2
		sub.Send(&packets.PubRec{PacketID: b.PacketID})
		require.Equal(t, b.PacketID, mqtttest.Expect[*packets.PubRel](sub).PacketID)
		sub.Close()
		for _, p := range mqtt.Numbered(5) {
			pub.Publish(1, "q/3", p)
		}
		sub = mqtt.Connect(t, c, 1, "x", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		again := sub.NextPublish()
		require.Equal(t, a.PacketID, again.PacketID)
		require.True(t, again.Dup)
		require.Equal(t, b.PacketID, mqtttest.Expect[*packets.PubRel](sub).PacketID)
		got := map[string][]string{"q/1": {string(again.Payload)}, "q/2": {string(b.Payload)}}
		sub.Send(&packets.PubAck{PacketID: again.PacketID})
		sub.Send(&packets.PubComp{PacketID: b.PacketID})
		for range 10 + 10 + 5 - 2 {
			p := sub.Receive()
			got[p.TopicName] = append(got[p.TopicName], string(p.Payload))
		}
		require.Equal(t, mqtt.Numbered(10), got["q/1"])
		require.Equal(t, mqtt.Numbered(10), got["q/2"])
		require.Equal(t, mqtt.Numbered(5), got["q/3"])
		sub.ExpectNoMessage(time.Second)
	})
}

// Guarantees 4 and 8: while a subscriber moves from node to node, it receives a stream of messages
// in order, without losses and repetitions.
func TestStreamFollowsSession(t *testing.T) {
	for _, qos := range []packets.QoS{1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				messages := longtest.Or(t, 160, 300)
				sub := mqtt.Connect(t, c, 0, "x", mqtt.Expiry(600))
				sub.Subscribe(2, "s")
				pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
				done := make(chan struct{})
				go func() {
					defer close(done)
					for _, p := range mqtt.Numbered(messages) {
						pub.Publish(qos, "s", p)
						time.Sleep(time.Millisecond) // virtual: spreads the stream over the moves
					}
				}()
				moves, repeated := 0, 0
				for next := 0; next < messages; {
					m := sub.Receive()
					if want := fmt.Sprintf("%06d", next); string(m.Payload) != want {
						// An acknowledgement may have been lost with its connection. Then a QoS 1
						// message is repeated with DUP, and a QoS 2 message is not repeated.
						require.Equal(t, packets.QoS(1), m.QoS, "expected %s, got %s", want,
							m.Payload)
						require.True(t, m.Dup, "expected %s, got %s", want, m.Payload)
						require.Less(t, string(m.Payload), want)
						repeated++
						continue
					}
					next++
					if next%50 == 0 {
						moves++
						sub.Close()
						sub = mqtt.Connect(t, c, moves%3, "x", mqtt.Expiry(600))
						require.True(t, sub.Ack.SessionPresent)
					}
				}
				<-done
				require.LessOrEqual(t, repeated, moves*50)
				sub.ExpectNoMessage(time.Second)
			})
		})
	}
}

// Guarantee 4: a QoS 2 message is published exactly once if the publisher moves to another node
// between PUBLISH and PUBREL.
func TestPublisherMovesMidQoS2(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 2, "sub", mqtt.Clean)
		sub.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(600))
		m := &packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("once")}
		pub.Send(m)
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
		pub.Close()
		pub = mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(600))
		require.True(t, pub.Ack.SessionPresent)
		m.Dup = true
		pub.Send(m)
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
		pub.Send(&packets.PubRel{PacketID: 7})
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubComp](pub).ReasonCode)
		require.Equal(t, "once", string(sub.Receive().Payload))
		sub.ExpectNoMessage(time.Second)
	})
}

// Guarantee 4: a Clean Start on another node ends the existing session.
func TestCleanStartElsewhere(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "x", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		sub.Close()
		sub = mqtt.Connect(t, c, 1, "x", mqtt.Clean, mqtt.Expiry(600))
		require.False(t, sub.Ack.SessionPresent)
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		require.Equal(t, packets.NoMatchingSubscribers,
			mqtt.AwaitCode(pub, "t", packets.NoMatchingSubscribers))
		sub.ExpectNoMessage(time.Second)
	})
}

// Retained messages that a client with a persistent session has not received yet move to another
// node with the session.
func TestRetainedMessagesMoveWithTheSession(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		const n = 300
		for i := range n {
			pub.PublishRetained(1, fmt.Sprint("r/", i), "kept")
		}
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(3600))
		sub.Subscribe(1, "r/#") // and acknowledges nothing
		sub = mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600))
		got := make(map[string]bool)
		for len(got) < n {
			got[sub.Receive().TopicName] = true
		}
		sub.ExpectNoMessage(time.Second)
	})
}

// Guarantee 4: a session does not expire while it moves, even if the move takes longer than the
// Session Expiry Interval, because a node does not answer.
func TestMoveTakesLongerThanTheSessionLasts(t *testing.T) {
	for name, leaves := range map[string]func(*mqtttest.Client){
		"connected":    func(*mqtttest.Client) {},
		"disconnected": (*mqtttest.Client).Disconnect,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Publisher, "x", mqtt.Expiry(1))
				sub.Subscribe(1, "t")
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
				leaves(sub)
				c.Pause(r.Other)
				time.AfterFunc(2*time.Second, func() { c.Resume(r.Other) })
				sub = mqtt.Connect(t, c, r.Leader, "x", mqtt.Expiry(1))
				require.True(t, sub.Ack.SessionPresent)
				pub.Publish(1, "t", "m")
				require.Equal(t, "m", string(sub.Receive().Payload))
			})
		})
	}
}

// Guarantee 4: a client connects again in time, but no node can accept that before its session
// would have expired.
func TestNoMajorityForLongerThanTheSessionLasts(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "x", mqtt.Expiry(2))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		time.Sleep(time.Second)
		c.Partition([]int{0}, []int{1}, []int{2})
		time.AfterFunc(2*time.Second, c.Heal)
		require.True(t, mqtt.Connect(t, c, 0, "x", mqtt.Expiry(2)).Ack.SessionPresent)
	})
}

// Guarantee 5: a client connects to another node before its session expires. The session does not
// expire until the cluster has noticed that its node has failed.
func TestLossIsNoticedLaterThanTheSessionLasts(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		for i := range 6 { // with different successors
			sub := mqtt.Connect(t, c, r.Other, fmt.Sprint(i), mqtt.Expiry(1))
			sub.Subscribe(1, "t")
			sub.Disconnect()
		}
		time.Sleep(100 * time.Millisecond) // all nodes know that they have left
		c.Kill(r.Other)
		var all sync.WaitGroup
		for i := range 6 {
			all.Go(func() {
				sub := mqtt.Connect(t, c, r.Publisher, fmt.Sprint(i), mqtt.Expiry(1))
				assert.True(t, sub.Ack.SessionPresent, i)
			})
		}
		all.Wait()
	})
}

// TestTakeoverByAnotherNodeDrainsTheOldConnection checks that everything that a client has sent to
// one node is handled before another node accepts its next connection. After a DISCONNECT, the will
// is not published, and the session ends if it should [MQTT-3.1.4-3] [MQTT-3.14.4-3].
func TestTakeoverByAnotherNodeDrainsTheOldConnection(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		witness := mqtt.Connect(t, c, 2, "witness", mqtt.Clean)
		witness.Subscribe(0, "said")
		witness.Subscribe(0, "will")
		for i := range 50 {
			id, said := fmt.Sprint("c", i), fmt.Sprint(i)
			old := mqtt.Connect(t, c, i%2, id, mqtt.Clean, mqtt.Will("will", id, 0, 0))
			old.Subscribe(0, "mine")
			var b []byte
			for _, p := range []packets.Packet{
				&packets.Publish{TopicName: "said", Payload: []byte(said)},
				&packets.Publish{TopicName: "kept", Retain: true, Payload: []byte(said)},
				&packets.Disconnect{},
			} {
				var err error
				b, err = packets.Append(b, p, packets.V5)
				require.NoError(t, err)
			}
			_, err := old.Conn.Write(b)
			require.NoError(t, err)
			old.Close()
			again := mqtt.Connect(t, c, 1-i%2, id)
			require.False(t, again.Ack.SessionPresent)
			p := witness.NextPublish()
			require.Equal(t, "said "+said, p.TopicName+" "+string(p.Payload))
			again.Subscribe(0, "kept")
			require.Equal(t, said, string(again.NextPublish().Payload))
			again.Send(&packets.Disconnect{})
		}
	})
}

// Guarantee 4: a session moves to a node that receives nothing from the session's owner, which is
// the leader. The new node is evicted during the move. Whatever happens to the CONNECT, the session
// must still exist.
func TestClaimOfDeafNode(t *testing.T) {
	for _, lasts := range []time.Duration{
		500 * time.Millisecond, 2 * time.Second, 3 * time.Second,
		5 * time.Second,
	} {
		t.Run(lasts.String(), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				there := mqtt.Connect(t, c, r.Leader, "mover", mqtt.Expiry(600))
				there.Subscribe(1, "t")
				there.Close()
				pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(1, "t", "before"))
				c.Cut(r.Leader, r.Other)
				deaf := mqtt.Dial(t, c, r.Other)
				mqtt.SendConnect(deaf, "mover", mqtt.Expiry(600))
				time.Sleep(lasts)
				c.Heal()
				ack := mqtttest.Expect[*packets.ConnAck](deaf)
				if !ack.ReasonCode.IsError() {
					require.True(t, ack.SessionPresent, "where nothing was heard")
				}
				deaf.Close()
				c.AwaitServing(r.Other)
				again := mqtt.Connect(t, c, r.Publisher, "mover", mqtt.Expiry(600))
				require.True(t, again.Ack.SessionPresent, "after %s", ack.ReasonCode)
				require.Equal(t, "before", string(again.Receive().Payload))
			})
		})
	}
}

//go:build integration

package durability_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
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

// Guarantee 4: a session has just left its owner when a QoS 2 message is published there. The
// message is still on its way to the new owner when that fails. The subscriber gets it once from
// the successor, although the old owner has recorded that the session had it.
func TestMessageBehindASessionThatMoves(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		delay := func(from, to int, d time.Duration) {
			c.Network().SetDelay(c.Node(from).Name, c.Node(to).Name, d)
		}
		sub := mqtt.Connect(t, c, r.Publisher, "sub", mqtt.Expiry(600))
		sub.Subscribe(2, "t")
		sub.Disconnect()
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		time.Sleep(time.Second)
		// The session's owner answers nine times, and then the proposal goes to the leader.
		answer := 40 * time.Millisecond
		delay(r.Publisher, r.Other, answer)
		moving := mqtt.Dial(t, c, r.Other)
		mqtt.SendConnect(moving, "sub", mqtt.Expiry(600))
		time.Sleep(8*answer + answer/2)
		delay(r.Other, r.Leader, 500*time.Millisecond)
		delay(r.Publisher, r.Other, 10*time.Second)
		time.Sleep(2 * answer)
		pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("once")})
		require.True(t, mqtttest.Expect[*packets.ConnAck](moving).SessionPresent)
		moving.ExpectNoMessage(100 * time.Millisecond)
		c.Kill(r.Other)
		require.False(t, mqtttest.Expect[*packets.PubRec](pub).ReasonCode.IsError())
		sub = mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		mqtt.Once(sub)
	})
}

// Guarantee 8: the publisher's node fails while the subscriber's session moves. Its first message
// has not reached the old owner of the session, and its second message has reached the new one.
// When the publisher repeats both, the subscriber gets them once and in order.
func TestNodeIsLostWhileASessionMoves(t *testing.T) {
	test := func(t *testing.T, c *clustertest.Cluster) {
		x := mqtt.Connect(t, c, 1, "x", mqtt.Clean, mqtt.Expiry(3600))
		x.Subscribe(2, "t")
		x.Disconnect()
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean, mqtt.Expiry(3600))
		send := func(id uint16, dup bool) {
			pub.Send(&packets.Publish{
				TopicName: "t", QoS: 2, Dup: dup, PacketID: id,
				Payload: []byte(strconv.Itoa(int(id))),
			})
			time.Sleep(100 * time.Millisecond)
		}
		c.Cut(2, 1)
		send(1, false)
		x = mqtt.Dial(t, c, 0)
		mqtt.SendConnect(x, "x", mqtt.Expiry(3600))
		time.Sleep(300 * time.Millisecond)
		send(2, false)
		c.Cut(2, 0)
		require.True(t, mqtttest.Expect[*packets.ConnAck](x).SessionPresent)
		pub = mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(3600))
		require.True(t, pub.Ack.SessionPresent)
		for id := range uint16(3) {
			send(id+1, id < 2)
			require.Equal(t, id+1, mqtttest.Expect[*packets.PubRec](pub).PacketID)
		}
		for _, want := range []string{"1", "2", "3"} {
			require.Equal(t, want, string(x.Receive().Payload))
		}
		x.ExpectNoMessage(time.Second)
	}
	t.Run("replicated log", func(t *testing.T) { bubble.In(t, test) })
	t.Run("shared store", func(t *testing.T) {
		withStore(t, func(t *testing.T, c *clustertest.Cluster, _ *clustertest.SharedStorage) {
			test(t, c)
		})
	})
}

// The shared store fails for all nodes, and the next owner of a session has not noticed that. It
// sends no QoS 2 message that the store does not have: if it failed, its successor would give the
// packet identifier to another message, and the client would take that one for a repetition.
func TestSessionMovesWithWhatTheStoreLacks(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		// A node takes such a session only if it has just written to the store. Its first write
		// comes a moment after it has started to serve.
		time.Sleep(time.Second)
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
		sub.Subscribe(2, "t")
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(600))
		s.Hold(c.Node(0).Name)
		pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 500, Payload: []byte("x")})
		sub.ExpectNoMessage(100 * time.Millisecond)
		sub.Close()
		sub = mqtt.Dial(t, c, 1)
		mqtt.SendConnect(sub, "sub", mqtt.Expiry(600))
		time.Sleep(time.Second)
		s.Hold(c.Node(1).Name)
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.ConnAck](sub).ReasonCode)
		sub.ExpectNoMessage(3 * time.Second)
		s.Resume()
		require.Equal(t, "x", string(sub.Receive().Payload))
	})
}

// Guarantees 4 and 5: a successor finds a message in the store for which there is no deduplication
// record, and then cannot reach the store. The session does not move before the record is
// committed, since its next owner would not recognise a repetition of the message [MQTT-4.3.3-10].
func TestSuccessorKeepsASessionUntilItsMessagesAreRecorded(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		r := bubble.RolesOf(t, c)
		subs := roamersOn(t, c, r.Other, 20) // so that each of the other nodes is a successor
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
		time.Sleep(time.Second)
		c.Cut(r.Other, r.Leader)
		c.Cut(r.Other, r.Publisher)
		x := begin(pub, "pub", "t")
		time.Sleep(100 * time.Millisecond)
		successor := c.Node(r.Leader).Name
		s.Hold(successor)
		defer s.Resume()
		c.Kill(r.Other)
		require.Eventually(t, func() bool {
			return c.Node(r.Publisher).Broker().Metrics().Sessions > 1
		}, 10*time.Second, 10*time.Millisecond, "the publisher's node has got no session")
		time.Sleep(100 * time.Millisecond)
		s.Resume() // the successor reads its sessions
		s.Hold(successor)
		time.Sleep(2 * time.Second)
		for _, sub := range subs {
			mqtt.SendConnect(mqtt.Dial(t, c, r.Publisher), sub.id, mqtt.Expiry(600))
		}
		time.Sleep(2 * time.Second)
		s.Hold(c.Node(r.Publisher).Name)
		time.Sleep(2 * time.Second) // the successor has refused the message by now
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

// A session whose messages are recorded leaves a node that cannot reach the store, although their
// exchanges are not over.
func TestSessionWithRecordedMessagesLeavesANodeWithoutTheStore(t *testing.T) {
	withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
		roamersOn(t, c, 0, 1)
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(600))
		begin(pub, "pub", "t")
		mqtttest.Expect[*packets.PubRec](pub)
		s.Hold(c.Node(0).Name)
		defer s.Resume()
		require.True(t, pub.Publish(1, "t", "refused").IsError())
		sub := mqtt.Connect(t, c, 2, "sub0", mqtt.Expiry(600))
		require.Equal(t, "once", string(sub.NextPublish().Payload))
	})
}

// roamer is a subscriber with a persistent session that connects to any node.
type roamer struct {
	id string
	// got has the packet identifiers with which the message came. A session gives each entry
	// another one, and the same one again if it repeats the entry.
	got map[uint16]bool
}

// roamersOn returns subscribers of the topic "t" that have left a node.
func roamersOn(t *testing.T, c *clustertest.Cluster, node, n int) []*roamer {
	t.Helper()
	roamers := make([]*roamer, n)
	for i := range roamers {
		roamers[i] = &roamer{fmt.Sprint("sub", i), make(map[uint16]bool)}
		sub := mqtt.Connect(t, c, node, roamers[i].id, mqtt.Expiry(600))
		sub.Subscribe(2, "t")
		sub.Disconnect()
	}
	return roamers
}

// visit connects to a node, and answers what comes until the connection is quiet for a time.
func (r *roamer) visit(t *testing.T, c *clustertest.Cluster, node int, quiet time.Duration) {
	t.Helper()
	cl := mqtt.Dial(t, c, node)
	defer cl.Close()
	mqtt.SendConnect(cl, r.id, mqtt.Expiry(600))
	for limit := mqtt.Timeout; ; limit = quiet {
		p, err := cl.Read(limit)
		if err != nil {
			return
		}
		var answer packets.Packet
		switch p := p.(type) {
		case *packets.Publish:
			r.got[p.PacketID] = true
			answer = &packets.PubRec{PacketID: p.PacketID}
		case *packets.PubRel:
			answer = &packets.PubComp{PacketID: p.PacketID}
		default:
			continue
		}
		b, _ := packets.Append(nil, answer, cl.Version)
		_, _ = cl.Conn.Write(b) // if the connection has ended, the next one gets the packet again
	}
}

// Guarantees 4 and 5: one node cannot reach the shared store, so a publisher repeats its message
// several times, while the subscribers move from node to node. Then a node stops, and the publisher
// repeats the message once more. Each subscriber gets it once [MQTT-4.3.3-10].
func TestRepetitionsWhileSessionsRoam(t *testing.T) {
	for seed := range longtest.Or[uint64](t, 2, 8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				roamWhileRepeating(t, c, s, seed)
			})
		})
	}
}

func roamWhileRepeating(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage,
	seed uint64,
) {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 0))
	roamers := roamersOn(t, c, 0, 7)
	pub := mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(600))
	s.Hold(c.Node(0).Name)
	defer s.Resume()
	x := begin(pub, "pub", "t")
	pub.AwaitEnd()
	bubble.DelayAll(c, time.Duration(1+rng.IntN(3))*time.Millisecond)
	var wg sync.WaitGroup
	for i, r := range roamers[1:] { // the first one stays, so that the message is refused
		rng := rand.New(rand.NewPCG(seed, uint64(i+1)))
		wg.Go(func() {
			for range 5 {
				time.Sleep(time.Duration(rng.IntN(100)) * time.Millisecond)
				r.visit(t, c, rng.IntN(3), 50*time.Millisecond)
			}
		})
	}
	for range 1 + rng.IntN(6) {
		time.Sleep(time.Duration(rng.IntN(60)) * time.Millisecond)
		x.again(t, c, 1+rng.IntN(2), false).AwaitEnd()
	}
	wg.Wait()
	s.Resume()
	time.Sleep(2 * time.Second)
	for _, r := range roamers {
		r.visit(t, c, rng.IntN(3), 50*time.Millisecond)
	}
	lost := rng.IntN(3)
	c.Stop(lost)
	time.Sleep(time.Second)
	left := func() int { return (lost + 1 + rng.IntN(2)) % 3 }
	x.again(t, c, left(), true)
	for _, r := range roamers {
		r.visit(t, c, left(), time.Second)
		require.Len(t, r.got, 1, r.id)
	}
}

package clustertest_test

import (
	"errors"
	"fmt"
	"io"
	"sync"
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

// Each will is delivered once to every subscriber on all nodes, at every QoS, even if the node of
// the client has crashed.
func TestWillsReachEachSubscriberOnce(t *testing.T) {
	for _, qos := range []packets.QoS{0, 1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				subs := make([]*mqtttest.Client, 2)
				for i := range subs {
					subs[i] = mqtt.Connect(t, c, i, fmt.Sprint("sub", i), mqtt.Clean)
					subs[i].Subscribe(2, "will/#")
				}
				mqtt.Connect(t, c, 2, "breaks", mqtt.Clean,
					mqtt.Will("will/breaks", "1", qos, 0)).Close()
				left := mqtt.Connect(t, c, 2, "leaves", mqtt.Clean,
					mqtt.Will("will/leaves", "2", qos, 0))
				left.Disconnect()
				mqtt.Connect(t, c, 2, "crashes", mqtt.Clean, mqtt.Will("will/crashes", "3", qos, 0))
				mqtt.Connect(t, c, 2, "waits", mqtt.Expiry(600),
					mqtt.Will("will/waits", "4", qos, 30))
				mqtt.Connect(t, c, 2, "returns", mqtt.Expiry(600),
					mqtt.Will("will/returns", "5", qos, 30))
				for _, s := range subs {
					require.Equal(t, "will/breaks", s.Receive().TopicName)
				}
				// This time is virtual. The nodes exchange in the background that the will was
				// published.
				time.Sleep(time.Second)
				c.Kill(2)
				for _, s := range subs {
					require.Equal(t, "will/crashes", s.Receive().TopicName)
				}
				mqtt.Connect(t, c, 0, "returns", mqtt.Expiry(600))
				time.Sleep(10 * time.Second)
				for _, s := range subs {
					s.ExpectNoMessage(time.Millisecond)
				}
				time.Sleep(20 * time.Second)
				for _, s := range subs {
					m := s.Receive()
					require.Equal(t, "will/waits", m.TopicName)
					require.Equal(t, qos, m.QoS)
				}
				// This is longer than the delay of the will of the client that has returned.
				time.Sleep(40 * time.Second)
				for _, s := range subs {
					s.ExpectNoMessage(time.Millisecond)
				}
			})
		})
	}
}

// nameAuthorizer accepts everyone, and allows clients to publish below their user name.
type nameAuthorizer struct{}

// The wills of a crashed node are published with the permissions of their
// clients.
func TestWillsOfFailedNodesAreAuthorized(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		sub.Subscribe(1, "#")
		as := func(p *packets.Connect) { p.UserName = packets.Some("ann") }
		mqtt.Connect(t, c, 2, "one", mqtt.Clean, as, mqtt.Will("ann/will", "1", 1, 0))
		mqtt.Connect(t, c, 2, "two", mqtt.Clean, as, mqtt.Will("bob/will", "2", 1, 0))
		c.Kill(2)
		require.Equal(t, "ann/will", sub.Receive().TopicName)
		sub.ExpectNoMessage(longtest.Or(t, 20*time.Second, time.Minute))
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(nameAuthorizer{})}
	}))
}

// Wills are also published if their node returns before it was evicted.
func TestWillsOfAQuickRestart(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Clean)
		sub.Subscribe(1, "will")
		mqtt.Connect(t, c, 2, "crashes", mqtt.Clean, mqtt.Will("will", "x", 1, 0))
		c.Kill(2)
		c.Restart(2)
		require.Equal(t, "x", string(sub.Receive().Payload))
		sub.ExpectNoMessage(longtest.Or(t, 20*time.Second, time.Minute))
	}, clustertest.WithDisk())
}

// [MQTT-3.14.4-3]: when the broker closes the connection after a DISCONNECT, the other nodes know
// that the will is cancelled, even if the links between the nodes are slow.
func TestWillIsCancelledWhenTheConnectionIsClosed(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Clean)
		sub.Subscribe(1, "will")
		leaves := mqtt.Connect(t, c, r.Other, "leaves", mqtt.Clean, mqtt.Will("will", "x", 1, 0))
		c.Cut(r.Other, r.Leader)
		time.AfterFunc(100*time.Millisecond, c.Heal)
		leaves.Disconnect()
		c.Kill(r.Other)
		sub.ExpectNoMessage(10 * time.Second)
	})
}

// A client prolongs its session when it disconnects with a will, and its node then fails. The will
// must come after its delay, or when the session ends, and not when the session would have ended
// before.
func TestWillOfAProlongedSessionWaitsForItsDelay(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
		sub.Subscribe(1, "will/#")
		mqtt.Connect(t, c, r.Publisher, "short", mqtt.Expiry(5),
			mqtt.Will("will/short", "x", 1, 100))
		left := mqtt.Connect(t, c, r.Publisher, "left", mqtt.Expiry(5),
			mqtt.Will("will/left", "x", 1, 100))
		bye := &packets.Disconnect{ReasonCode: packets.DisconnectWithWillMessage}
		bye.Properties.SessionExpiryInterval = packets.Some[uint32](600)
		left.Send(bye)
		time.Sleep(time.Second)
		c.Kill(r.Publisher)
		began := time.Now()
		require.Equal(t, "will/short", sub.Receive().TopicName)
		require.Less(t, time.Since(began), 20*time.Second)
		sub.ExpectNoMessage(50 * time.Second)
		time.Sleep(50 * time.Second)
		require.Equal(t, "will/left", sub.Receive().TopicName)
	})
}

// Guarantee 5: a will could not be published for a long time, because the shared store failed. When
// the client is back, the will must come before what the client publishes then.
func TestRefusedWillComesBeforeTheClientIsBack(t *testing.T) {
	s := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		watch := mqtt.Connect(t, c, 0, "watch", mqtt.Expiry(600))
		watch.Subscribe(1, "state")
		x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Will("state", "offline", 1, 0))
		s.FailWrites(errors.New("full"))
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		pub.PublishAsync(&packets.Publish{TopicName: "state", QoS: 1, Payload: []byte("noticed")})
		pub.ExpectDisconnect(packets.ImplementationSpecificError)
		watch.Receive()
		x.Close()
		time.Sleep(35 * time.Second)
		s.FailWrites(nil)
		time.Sleep(6 * time.Second)
		x = mqtt.Connect(t, c, 1, "x", mqtt.Clean)
		require.Equal(t, packets.Success, x.Publish(1, "state", "online"))
		require.Equal(t, "offline", string(watch.Receive().Payload))
		require.Equal(t, "online", string(watch.Receive().Payload))
	}, clustertest.WithSharedStorage(s))
}

// Guarantee 5: each CONNECT of a client ends the pause before its refused will is published again.
// These pauses do not count, so the will comes soon after the store works again.
func TestRefusedWillIsNotDelayedByConnects(t *testing.T) {
	s := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		watch := mqtt.Connect(t, c, 0, "watch", mqtt.Expiry(600))
		watch.Subscribe(1, "state")
		x := mqtt.Connect(t, c, 0, "x", mqtt.Clean, mqtt.Will("state", "offline", 1, 0))
		s.FailWrites(errors.New("full"))
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		pub.PublishAsync(&packets.Publish{TopicName: "state", QoS: 1, Payload: []byte("noticed")})
		pub.ExpectDisconnect(packets.ImplementationSpecificError)
		watch.Receive()
		x.Close()
		for range 8 {
			time.Sleep(100 * time.Millisecond)
			mqtt.Connect(t, c, 1, "x", mqtt.Clean).Disconnect()
		}
		s.FailWrites(nil)
		recovered := time.Now()
		p, err := watch.Read(2 * time.Minute)
		require.NoError(t, err)
		require.Equal(t, "offline", string(p.(*packets.Publish).Payload))
		require.Less(t, time.Since(recovered), 10*time.Second)
	}, clustertest.WithSharedStorage(s))
}

// Guarantee 5: the connection of a client with a delayed will breaks, and the next CONNECT is
// refused, because its node cannot reach the owner of the session. The client does not come back.
// The will comes once, after its delay, even if a node fails.
func TestWillComesAfterARefusedConnect(t *testing.T) {
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	refuse := func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
		t.Helper()
		ack := mqtttest.Expect[*packets.ConnAck](connectToDeafNode(t, c, r))
		require.True(t, ack.ReasonCode.IsError())
	}
	cases := map[string]func(*testing.T, *clustertest.Cluster, bubble.Roles){
		"no failure": refuse,
		"refused again and again": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
			for range 3 {
				refuse(t, c, r)
				c.Heal() // otherwise the leader relays the connection before long
			}
		},
		"owner fails": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
			refuse(t, c, r)
			c.Kill(r.Publisher)
		},
		"owner restarts": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
			refuse(t, c, r)
			c.Kill(r.Publisher)
			c.Restart(r.Publisher)
		},
		"next node lost later": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
			refuse(t, c, r)
			c.Kill(r.Other)
		},
		"next node lost at once": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
			connectToDeafNode(t, c, r)
			time.Sleep(time.Second)
			c.Kill(r.Other)
		},
	}
	for name, happens := range longtest.Cases(t, cases, "owner fails") {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(3600))
				sub.Subscribe(1, "will")
				mqtt.Connect(t, c, r.Publisher, "ill", mqtt.Expiry(600),
					mqtt.Will("will", "last words", 1, 60)).Close()
				began := time.Now()
				happens(t, c, r)
				sub.ExpectNoMessage(time.Until(began.Add(59 * time.Second)))
				require.Equal(t, "last words", string(sub.Receive().Payload))
				sub.ExpectNoMessage(time.Minute)
			})
		})
	}
}

// The same, but the client comes back in time. Its will is cancelled [MQTT-3.1.3-9].
func TestWillIsCancelledAfterARefusedConnect(t *testing.T) {
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	for _, lost := range []bool{false, true} {
		t.Run(map[bool]string{false: "no failure", true: "owner fails"}[lost], func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(3600))
				sub.Subscribe(1, "will")
				mqtt.Connect(t, c, r.Publisher, "ill", mqtt.Expiry(600),
					mqtt.Will("will", "last words", 1, 60)).Close()
				refused := mqtttest.Expect[*packets.ConnAck](connectToDeafNode(t, c, r))
				require.True(t, refused.ReasonCode.IsError())
				c.Heal()
				if lost {
					c.Kill(r.Publisher)
				}
				back := mqtt.Connect(t, c, r.Other, "ill", mqtt.Expiry(600))
				require.True(t, back.Ack.SessionPresent)
				sub.ExpectNoMessage(time.Minute)
			})
		})
	}
}

// connectToDeafNode sends the CONNECT of a client to a node that cannot reach the owner of its
// session. The will is the same as that of the last connection.
func connectToDeafNode(t *testing.T, c *clustertest.Cluster, r bubble.Roles) *mqtttest.Client {
	t.Helper()
	time.Sleep(100 * time.Millisecond)
	c.Cut(r.Publisher, r.Other)
	c.Cut(r.Other, r.Publisher)
	again := mqtt.Dial(t, c, r.Other)
	mqtt.SendConnect(again, "ill", mqtt.Expiry(600), mqtt.Will("will", "last words", 1, 60))
	return again
}

// [MQTT-3.1.2-7]: a client whose CONNECT was refused has no will. A node that loses its cluster
// during the CONNECT cannot keep the others from publishing the will, so it sends no refusal.
func TestWillOfARefusedConnectDoesNotCome(t *testing.T) {
	for name, tc := range map[string]struct {
		before, after func(*clustertest.Cluster, bubble.Roles)
		refused       bool
	}{
		"the node can tell the others": {refused: true},
		"the node stops before its claim is committed": {
			before: func(c *clustertest.Cluster, r bubble.Roles) {
				bubble.DelayAll(c, 40*time.Millisecond)
			},
			after:   func(c *clustertest.Cluster, r bubble.Roles) { c.Stop(r.Other) },
			refused: true,
		},
		"the node does not hear that its claim is committed": {
			before: func(c *clustertest.Cluster, r bubble.Roles) { c.Cut(r.Leader, r.Other) },
		},
		"the node is cut off after that": {after: isolate},
		"the node is back when the will has come": {
			after: func(c *clustertest.Cluster, r bubble.Roles) {
				c.Pause(r.Other)
				time.Sleep(5 * time.Second)
				c.Resume(r.Other)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(3600))
				sub.Subscribe(1, "will")
				mqtt.Connect(t, c, r.Publisher, "ill", mqtt.Expiry(600)).Disconnect()
				c.Cut(r.Publisher, r.Other) // the session cannot move, so the CONNECT fails
				c.Cut(r.Other, r.Publisher)
				if tc.before != nil {
					tc.before(c, r)
				}
				ill := mqtt.Dial(t, c, r.Other)
				mqtt.SendConnect(ill, "ill", mqtt.Expiry(600), mqtt.Will("will", "once", 1, 0))
				time.Sleep(100 * time.Millisecond)
				var fault sync.WaitGroup
				if tc.after != nil {
					fault.Go(func() { tc.after(c, r) })
				}
				answer, err := ill.Read(time.Minute)
				fault.Wait()
				if !tc.refused {
					require.ErrorIs(t, err, io.EOF, "the client got %v", answer)
					mqtt.Once(sub)
					return
				}
				require.NoError(t, err)
				require.True(t, answer.(*packets.ConnAck).ReasonCode.IsError())
				if c.Node(r.Other).Broker() != nil {
					c.Kill(r.Other)
				}
				sub.ExpectNoMessage(longtest.Or(t, 20*time.Second, time.Minute))
			})
		})
	}
}

func isolate(c *clustertest.Cluster, r bubble.Roles) {
	c.Partition([]int{r.Other}, []int{r.Leader, r.Publisher})
}

// Guarantee 6: a client says "online" and has the will "offline", both retained. Its node is killed
// and starts again at once. The client connects to another node and says "online" again. The will
// of the earlier connection must not replace that.
func TestWillDoesNotReplaceWhatTheClientRetainedAfterwards(t *testing.T) {
	will := func(p *packets.Connect) {
		p.Will = &packets.Will{
			TopicName: "status", Payload: []byte("offline"), QoS: 1, Retain: true,
		}
	}
	for name, opts := range map[string][]mqtt.ConnectOption{
		"clean": {mqtt.Clean, will}, "persistent": {mqtt.Expiry(600), will},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				pub := mqtt.Connect(t, c, r.Publisher, "pub", opts...)
				require.False(t, pub.PublishRetained(1, "status", "online").IsError())
				time.Sleep(500 * time.Millisecond)
				c.Kill(r.Publisher)
				pub.Close()
				time.Sleep(100 * time.Millisecond)
				for _, to := range []int{r.Leader, r.Other} { // as between two data centres
					c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(to).Name,
						20*time.Millisecond)
				}
				c.StartAgain(r.Publisher)
				again := mqtt.Connect(t, c, r.Other, "pub", opts...)
				require.False(t, again.PublishRetained(1, "status", "online again").IsError())
				time.Sleep(10 * time.Second)
				reader := mqtt.Connect(t, c, r.Leader, "reader", mqtt.Clean)
				reader.Subscribe(1, "status")
				require.Equal(t, "online again", string(reader.NextPublish().Payload))
			})
		})
	}
}

// Guarantee 6: a client says "online" and has the will "offline" with a delay of 30 s, both
// retained. It connects again with Clean Start, and says "online again". That ends the old session,
// so the old will is due at once [MQTT-3.1.2-8], and must not replace what the client says later.
func TestDelayedWillEndsWithTheSession(t *testing.T) {
	will := func(p *packets.Connect) {
		p.Will = &packets.Will{
			TopicName: "status", Payload: []byte("offline"), QoS: 1, Retain: true,
		}
		p.Will.Properties.WillDelayInterval = packets.Some(uint32(30))
	}
	for name, end := range longtest.Cases(t, map[string]func(*clustertest.Cluster, int){
		"control: connection lost": func(*clustertest.Cluster, int) {},
		"node lost":                (*clustertest.Cluster).Kill,
		"node stopped":             (*clustertest.Cluster).Stop,
	}, "node lost") {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600), will)
				require.False(t, pub.PublishRetained(1, "status", "online").IsError())
				time.Sleep(500 * time.Millisecond)
				end(c, r.Publisher)
				pub.Close()
				time.Sleep(10 * time.Second)
				again := mqtt.Connect(t, c, r.Other, "pub", mqtt.Clean, mqtt.Expiry(600), will)
				require.False(t, again.PublishRetained(1, "status", "online again").IsError())
				time.Sleep(time.Minute)
				reader := mqtt.Connect(t, c, r.Leader, "reader", mqtt.Clean)
				reader.Subscribe(1, "status")
				require.Equal(t, "online again", string(reader.NextPublish().Payload))
			})
		})
	}
}

package durability_test

import (
	"fmt"
	"hash/fnv"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: if any one node is killed with SIGKILL, no persistent session and no acknowledged
// message is lost. The client of the failed node was connected or not, and reconnects to each of
// the remaining nodes.
func TestSessionSurvivesNodeLoss(t *testing.T) {
	for _, qos := range []packets.QoS{1, 2} {
		for _, lost := range longtest.Some(t, 2, []int{0, 1, 2}) {
			for _, connected := range []bool{false, true} {
				t.Run(fmt.Sprintf("QoS %d/node %d/connected %t", qos, lost, connected),
					func(t *testing.T) {
						bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
							sessionSurvives(t, c, qos, lost, connected)
						})
					})
			}
		}
	}
}

func sessionSurvives(t *testing.T, c *clustertest.Cluster, qos packets.QoS, lost int,
	connected bool,
) {
	first, second := (lost+1)%3, (lost+2)%3
	sub := mqtt.Connect(t, c, lost, "sub", mqtt.Expiry(600))
	sub.Subscribe(qos, "t/+", "other")
	if !connected {
		sub.Disconnect()
	}
	pub := mqtt.Connect(t, c, first, "pub", mqtt.Clean)
	all := mqtt.Numbered(40)
	for _, p := range all[:20] {
		require.Equal(t, packets.Success, pub.Publish(qos, "t/1", p))
	}
	c.Kill(lost)
	for _, p := range all[20:30] {
		// The messages must not be acknowledged before they are safe.
		require.Equal(t, packets.Success, pub.Publish(qos, "t/1", p))
	}
	sub = mqtt.Connect(t, c, second, "sub", mqtt.Expiry(600))
	require.True(t, sub.Ack.SessionPresent)
	for _, p := range all[30:] {
		require.Equal(t, packets.Success, pub.Publish(qos, "t/1", p))
	}
	for _, want := range all {
		require.Equal(t, want, string(sub.Receive().Payload))
	}
	sub.ExpectNoMessage(time.Second)
	sub.Close()
	sub = mqtt.Connect(t, c, first, "sub", mqtt.Expiry(600))
	require.True(t, sub.Ack.SessionPresent)
	require.Equal(t, packets.Success, pub.Publish(qos, "other", "still subscribed"))
	require.Equal(t, "still subscribed", string(sub.Receive().Payload))
}

// Guarantee 5: messages that a failed node had accepted, but not confirmed to their senders, are
// not lost.
func TestLossUnderLoad(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600)).Subscribe(1, "t")
		pubs := []*mqtttest.Client{
			mqtt.Connect(t, c, 1, "p1", mqtt.Clean),
			mqtt.Connect(t, c, 2, "p2", mqtt.Clean),
		}
		const each = 200
		for i := range each {
			for k, p := range pubs {
				p.Send(&packets.Publish{
					TopicName: "t", QoS: 1, PacketID: uint16(i + 1),
					Payload: fmt.Appendf(nil, "%d-%03d", k, i),
				})
			}
			if i == each/2 {
				c.Kill(0)
			}
		}
		for _, p := range pubs {
			for i := range each {
				a := mqtttest.Expect[*packets.PubAck](p)
				require.Equal(t, uint16(i+1), a.PacketID)
				require.Equal(t, packets.Success, a.ReasonCode)
			}
		}
		sub := mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		next := []int{0, 0}
		for next[0] < each || next[1] < each {
			var k, i int
			_, err := fmt.Sscanf(string(sub.Receive().Payload), "%d-%d", &k, &i)
			require.NoError(t, err)
			if i >= next[k] {
				// Messages that the killed node had sent may be repeated, but none may be missing.
				require.Equal(t, next[k], i, "publisher %d", k)
				next[k]++
			}
		}
	})
}

// Guarantee 5: the state of QoS 2 exchanges in both directions survives the failure of the node.
func TestQoS2StateSurvivesNodeLoss(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Expiry(600))
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
		sub.Subscribe(2, "t")
		watch := mqtt.Connect(t, c, 1, "watch", mqtt.Clean)
		watch.Subscribe(2, "t")
		pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("once")})
		require.Equal(t, uint16(7), mqtttest.Expect[*packets.PubRec](pub).PacketID)
		require.Equal(t, "once", string(watch.Receive().Payload))
		m := sub.NextPublish()
		sub.Send(&packets.PubRec{PacketID: m.PacketID})
		require.Equal(t, m.PacketID, mqtttest.Expect[*packets.PubRel](sub).PacketID)
		c.Kill(0)

		pub = mqtt.Connect(t, c, 2, "pub", mqtt.Expiry(600))
		require.True(t, pub.Ack.SessionPresent)
		pub.Send(&packets.Publish{
			TopicName: "t", QoS: 2, PacketID: 7, Dup: true,
			Payload: []byte("once"),
		})
		require.Equal(t, uint16(7), mqtttest.Expect[*packets.PubRec](pub).PacketID)
		pub.Send(&packets.PubRel{PacketID: 7})
		require.Equal(t, uint16(7), mqtttest.Expect[*packets.PubComp](pub).PacketID)
		watch.ExpectNoMessage(time.Second)

		sub = mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		rel, err := sub.Read(mqtt.Timeout)
		require.NoError(t, err)
		require.Equal(t, m.PacketID, rel.(*packets.PubRel).PacketID,
			"the message itself must not come again")
		sub.Send(&packets.PubComp{PacketID: m.PacketID})
		sub.ExpectNoMessage(time.Second)
	})
}

// Sessions in a replicated log on disk still exist after all nodes were killed, on whichever node
// their clients reconnect.
func TestSessionsSurviveLossOfAll(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		const clients = 6
		for i := range clients {
			s := mqtt.Connect(t, c, i%3, fmt.Sprint("s", i), mqtt.Expiry(600))
			s.Subscribe(packets.QoS(1+i%2), "all", fmt.Sprint("own/", i))
			if i%2 == 0 {
				s.Disconnect()
			}
		}
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		for _, p := range mqtt.Numbered(10) {
			require.Equal(t, packets.Success, pub.Publish(2, "all", p))
		}
		for i := range 3 {
			c.Kill(i)
		}
		for i := range 3 {
			c.StartAgain(i)
		}
		for i := range 3 {
			c.AwaitServing(i)
		}
		pub = mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		for i := range clients {
			s := mqtt.Connect(t, c, (i+1)%3, fmt.Sprint("s", i), mqtt.Expiry(600))
			require.True(t, s.Ack.SessionPresent, "client %d", i)
			for _, want := range mqtt.Numbered(10) {
				require.Equal(t, want, string(s.Receive().Payload), "client %d", i)
			}
			require.Equal(t, packets.Success, pub.Publish(1, fmt.Sprint("own/", i), "new"))
			require.Equal(t, "new", string(s.Receive().Payload))
			s.ExpectNoMessage(time.Second)
		}
	}, clustertest.WithDisk())
}

// A restored session expires in time, and nothing of it remains.
func TestRestoredSessionExpires(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(60)).Subscribe(1, "t")
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		c.Kill(0)
		require.Equal(t, packets.Success, mqtt.AwaitCode(pub, "t", packets.Success))
		time.Sleep(40 * time.Second)
		require.Equal(t, packets.Success, pub.Publish(1, "t", "kept"))
		time.Sleep(30 * time.Second)
		require.Equal(t, packets.NoMatchingSubscribers,
			mqtt.AwaitCode(pub, "t", packets.NoMatchingSubscribers))
		require.False(t, mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(60)).Ack.SessionPresent)
	})
}

// Guarantee 10: a node that stops gives its sessions with all their contents to the others. All
// nodes are restarted one after another.
func TestSessionSurvivesStop(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600)).Subscribe(2, "t")
		all := mqtt.Numbered(60)
		for node := range 3 {
			c.Stop(node)
			pub := mqtt.Connect(t, c, (node+1)%3, "pub", mqtt.Clean)
			for _, p := range all[node*20 : node*20+10] {
				require.Equal(t, packets.Success, pub.Publish(2, "t", p))
			}
			c.StartAgain(node)
			c.AwaitServing(node)
			for _, p := range all[node*20+10 : node*20+20] {
				require.Equal(t, packets.Success, pub.Publish(2, "t", p))
			}
			sub := mqtt.Connect(t, c, node, "sub", mqtt.Expiry(600))
			require.True(t, sub.Ack.SessionPresent)
			for _, p := range all[node*20 : node*20+20] {
				require.Equal(t, p, string(sub.Receive().Payload))
			}
			sub.ExpectNoMessage(time.Second)
		}
	})
}

// Guarantee 5: a message is on its way to a node that crashes again and again, each time just after
// it has joined the cluster and before it has accepted the message.
func TestMessageOutlivesACrashLoop(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		owner := c.Node(r.Other).Name
		incarnation := func() uint64 {
			for _, n := range c.Node(r.Publisher).Status().Nodes {
				if n.Name == owner {
					return n.Incarnation
				}
			}
			return 0
		}
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		c.Kill(r.Other)
		pub.Send(&packets.Publish{TopicName: "t", Payload: []byte("once"), QoS: 1, PacketID: 1})
		for range fsm.MaxFailures + 3 {
			before := incarnation()
			require.NotZero(t, before)
			c.StartAgain(r.Other)
			for incarnation() == before {
				time.Sleep(time.Millisecond)
			}
			c.Kill(r.Other)
		}
		c.StartAgain(r.Other)
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
		sub = mqtt.Connect(t, c, r.Publisher, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		mqtt.Once(sub)
	}, clustertest.WithDisk())
}

// A QoS 2 message for a persistent session is sent to the client as soon as it is stored. It does
// not have to wait for the next message. This applies to retained messages, new messages and those
// for a restored session.
func TestQoS2GoesOnceItIsStored(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		require.Equal(t, packets.NoMatchingSubscribers, pub.PublishRetained(2, "r", "retained"))
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
		sub.Subscribe(2, "r", "t")
		require.Equal(t, "retained", string(sub.Receive().Payload))
		require.Equal(t, packets.Success, pub.Publish(2, "t", "live"))
		require.Equal(t, "live", string(sub.Receive().Payload))

		c.Kill(0)
		require.Equal(t, packets.Success, pub.Publish(2, "t", "to the successor"))
		sub = mqtt.Connect(t, c, 1, "sub", mqtt.Expiry(600))
		require.Equal(t, "to the successor", string(sub.Receive().Payload))
		sub.ExpectNoMessage(time.Second)
	})
}

// A running node was cut off for so long that it gets a snapshot instead of the log. It then
// knows which sessions have moved to other nodes.
func TestRunningNodeGetsASnapshot(t *testing.T) {
	config := clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.SnapshotEntries, cfg.SnapshotBytes = 8, 1
	})
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		moved := mqtt.Connect(t, c, 2, "moved", mqtt.Expiry(600))
		stays := mqtt.Connect(t, c, 2, "stays", mqtt.Expiry(600))
		moved.Subscribe(1, "moved", "$share/g/work")
		stays.Subscribe(2, "stays")
		c.Partition([]int{0, 1}, []int{2})
		other := mqtt.Connect(t, c, 0, "other", mqtt.Clean)
		for i := range 120 { // an entry each: the log that the node has missed is gone
			other.Subscribe(1, fmt.Sprint("f/", i))
			if i%20 == 19 {
				time.Sleep(2 * time.Second) // a snapshot is taken
			}
		}
		moved = mqtt.Connect(t, c, 1, "moved", mqtt.Expiry(600))
		require.True(t, moved.Ack.SessionPresent)
		require.Equal(t, packets.Success, other.Publish(2, "stays", "first"))
		c.Heal()
		c.AwaitServing(2)

		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		for i, code := range []packets.ReasonCode{
			pub.Publish(1, "moved", "x"),
			pub.Publish(2, "stays", "second"), pub.Publish(1, "f/119", "y"),
		} {
			require.Equal(t, packets.Success, code, "%d", i)
		}
		require.Equal(t, "x", string(moved.Receive().Payload))
		moved.Disconnect()
		// and not for what was left of it on this node
		require.Equal(t, packets.Success, pub.Publish(1, "work", "for who is away"))
		moved = mqtt.Connect(t, c, 1, "moved", mqtt.Expiry(600))
		require.Equal(t, "for who is away", string(moved.Receive().Payload))
		require.Equal(t, "y", string(other.Receive().Payload))
		stays = mqtt.Connect(t, c, 2, "stays", mqtt.Expiry(600))
		require.True(t, stays.Ack.SessionPresent)
		require.Equal(t, "first", string(stays.Receive().Payload))
		require.Equal(t, "second", string(stays.Receive().Payload))
		require.Equal(t, packets.Success, other.Publish(2, "stays", "third"))
		require.Equal(t, "third", string(stays.Receive().Payload))
	}, config)
}

// A session moves between two nodes many times while messages arrive for it. When one of these
// nodes fails, the session still has all messages.
func TestBouncingSessionIsKept(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 2, "pub", mqtt.Clean)
		mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600)).Subscribe(2, "t")
		all := mqtt.Numbered(21)
		for i, p := range all[:20] {
			require.Equal(t, packets.Success, pub.Publish(packets.QoS(1+i%2), "t", p))
			// takes nothing
			require.True(t, mqtt.Connect(t, c, i%2, "sub", mqtt.Expiry(600)).Ack.SessionPresent)
		}
		c.Kill(1)
		require.Equal(t, packets.Success, pub.Publish(2, "t", all[20]))
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		for _, want := range all {
			require.Equal(t, want, string(sub.Receive().Payload))
		}
		sub.ExpectNoMessage(time.Second)
	})
}

// Guarantee 4: a node stops while one of its sessions moves away. The CONNECT gets the session
// from the successor, which may be the node of that CONNECT.
func TestOwnerStopsDuringTheMove(t *testing.T) {
	for i := range 12 { // from before the session is sent until the move is committed
		if i%5 != 2 && !longtest.Enabled(t) {
			continue
		}
		after := time.Duration(440+20*i) * time.Millisecond
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				owner, next := r.Other, r.Publisher
				ids := []string{"a", "b"} // they have different successors
				for _, id := range ids {
					leaveSubscribed(t, c, owner, id, 2, "t")
				}
				pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(2, "t", "before"))
				for _, to := range []int{owner, r.Leader} {
					c.Network().SetDelay(c.Node(next).Name, c.Node(to).Name, 50*time.Millisecond)
				}
				var subs []*mqtttest.Client
				for _, id := range ids {
					sub := mqtt.Dial(t, c, next)
					mqtt.SendConnect(sub, id, mqtt.Expiry(600))
					subs = append(subs, sub)
				}
				time.Sleep(after)
				require.Equal(t, packets.Success, pub.Publish(2, "t", "during"))
				c.Stop(owner)
				require.Equal(t, packets.Success, pub.Publish(2, "t", "after"))
				for _, sub := range subs {
					ack := mqtttest.Expect[*packets.ConnAck](sub)
					require.Equal(t, packets.Success, ack.ReasonCode)
					require.True(t, ack.SessionPresent)
					for _, want := range []string{"before", "during", "after"} {
						require.Equal(t, want, string(sub.Receive().Payload))
					}
					sub.ExpectNoMessage(time.Second)
				}
			})
		})
	}
}

// Guarantees 4 and 5: sessions have moved to a node, which is killed and restarts at once. Their
// clients connect to other nodes in the meantime, and get their subscriptions and queued messages.
func TestQuickRestartOfTheOwnerOfMovedSessions(t *testing.T) {
	for _, ms := range longtest.Some(t, 2, []int{10, 100, 400, 1200, 2500}) {
		down := time.Duration(ms) * time.Millisecond
		t.Run(down.String(), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				const sessions = 6
				id := func(i int) string { return fmt.Sprint("moved", i) }
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				for i := range sessions {
					sub := mqtt.Connect(t, c, 1, id(i), mqtt.Expiry(600))
					sub.Subscribe(1, "t", "$share/"+id(i)+"/s")
					sub.Close()
				}
				for i := range sessions {
					require.True(t, mqtt.Connect(t, c, 2, id(i),
						mqtt.Expiry(600)).Ack.SessionPresent)
				}
				require.Equal(t, packets.Success, pub.Publish(1, "t", "before"))
				c.Kill(2)
				time.Sleep(down)
				c.StartAgain(2)
				for i := range sessions {
					sub := mqtt.Connect(t, c, i%2, id(i), mqtt.Expiry(600))
					require.True(t, sub.Ack.SessionPresent)
					require.Equal(t, "before", string(sub.Receive().Payload))
					sub.Close()
				}
				require.Equal(t, packets.Success, mqtt.AwaitCode(pub, "t", packets.Success))
				require.Equal(t, packets.Success, pub.Publish(1, "t", "after"))
				require.Equal(t, packets.Success, pub.Publish(1, "s", "shared"))
				c.AwaitServing(2)
				for i := range sessions {
					sub := mqtt.Connect(t, c, (i+1)%3, id(i), mqtt.Expiry(600))
					require.True(t, sub.Ack.SessionPresent)
					seen := make(map[string]bool)
					for !seen["after"] || !seen["shared"] {
						seen[string(sub.Receive().Payload)] = true
					}
				}
			}, clustertest.WithDisk())
		})
	}
}

// Guarantee 8: a node gets one message before a client subscribes, and one after that. The node
// fails before the sender has heard that it has them, so both go to the successor. The client has
// had the second message, and must not get the first one now. If an older subscription matches, the
// successor cannot know that the client has acknowledged them, and has to send both again at QoS 1.
func TestSuccessorGivesNoEarlierMessageToASubscription(t *testing.T) {
	second, both := []string{"second"}, []string{"first", "second"}
	for name, test := range map[string]struct{ before, between, want []string }{
		"new":             {nil, []string{"t/+"}, second},
		"two new":         {nil, []string{"t/+", "t/#"}, second},
		"new beside one":  {[]string{"other"}, []string{"t/+"}, second},
		"repeated":        {[]string{"t/+"}, []string{"t/+"}, both},
		"new and overlap": {[]string{"t/#"}, []string{"t/+"}, both},
	} {
		for _, qos := range []packets.QoS{1, 2} {
			t.Run(fmt.Sprint(name, "/QoS ", qos), func(t *testing.T) {
				bubble.BothOf(t, 3, func(t *testing.T, c *clustertest.Cluster) {
					early, late := subscribeBetween(t, c, qos, test.before, test.between,
						len(test.want))
					require.Equal(t, test.want, early)
					if qos == 2 {
						require.Empty(t, late)
					} else {
						require.Equal(t, test.want, late)
					}
				})
			})
		}
	}
}

// subscribeBetween returns the n messages that the client gets from its node, and those that it
// gets from the successor.
func subscribeBetween(t *testing.T, c *clustertest.Cluster, qos packets.QoS,
	before, between []string, n int,
) (early, late []string) {
	r := bubble.RolesOf(t, c)
	// With these routes, a SUBSCRIBE does not wait for the node of the publisher.
	mqtt.Connect(t, c, r.Other, "routes", mqtt.Clean).Subscribe(0, "t/+", "t/#", "link")
	sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Expiry(600))
	for _, filter := range before {
		sub.Subscribe(qos, filter)
	}
	pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
	require.Equal(t, packets.Success, pub.Publish(0, "link", "opens the link"))
	time.Sleep(time.Second)
	send := func(id uint16, payload string) {
		pub.Send(&packets.Publish{
			TopicName: "t/x", QoS: qos, PacketID: id, Payload: []byte(payload),
		})
		time.Sleep(100 * time.Millisecond)
	}
	c.Cut(r.Other, r.Publisher)
	send(1, "first")
	for _, filter := range between {
		sub.Send(&packets.Subscribe{PacketID: 9, Subscriptions: []packets.Subscription{
			{TopicFilter: filter, QoS: qos, RetainHandling: 2},
		}})
		mqtttest.Expect[*packets.SubAck](sub)
	}
	send(2, "second")
	for range n {
		early = append(early, string(sub.Receive().Payload))
	}
	time.Sleep(500 * time.Millisecond) // the acknowledgements are stored
	c.Kill(r.Other)
	c.Heal()
	sub = mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(600))
	require.True(t, sub.Ack.SessionPresent)
	later := mqtt.Connect(t, c, r.Leader, "later", mqtt.Clean)
	require.Equal(t, packets.Success, later.Publish(qos, "t/x", "later"))
	for {
		m := sub.Receive()
		if string(m.Payload) == "later" {
			return early, late
		}
		late = append(late, string(m.Payload))
	}
}

// Guarantee 3: a QoS 2 message reaches the subscriber's node, which stores it, but can tell no
// other node, and fails. The client completes the message at the successor, whose answer to the
// publisher's node is interrupted. When the successor fails too, that node sends the message to the
// next successor.
func TestMessageThatTheFirstOwnerCouldNotRecord(t *testing.T) {
	for name, publisher := range map[string][]mqtt.ConnectOption{
		"publisher's session is persistent": {mqtt.Clean, mqtt.Expiry(3600)},
		"publisher's session is clean":      {mqtt.Clean},
	} {
		t.Run(name, func(t *testing.T) { testSuccessorRecords(t, publisher) })
	}
}

func testSuccessorRecords(t *testing.T, publisher []mqtt.ConnectOption) {
	bubble.Of(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		leader := c.Leader()
		owner, successor, sender, last := (leader+1)%5, (leader+2)%5, (leader+3)%5, (leader+4)%5
		id := clientWithSuccessors(c, [][]int{{owner}}, []int{successor})
		x := mqtt.Connect(t, c, owner, id, mqtt.Clean, mqtt.Expiry(3600))
		x.Subscribe(2, "t", unusedGroup)
		x.Disconnect()
		pub := mqtt.Connect(t, c, sender, "pub", publisher...)
		for _, i := range []int{leader, successor, last} {
			c.Cut(owner, i)
			c.Cut(i, owner)
		}
		c.Cut(owner, sender)
		c.Cut(successor, sender)
		pub.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 501, Payload: []byte("once")})
		time.Sleep(4 * time.Second) // owner is lost
		x = mqtt.Connect(t, c, successor, id, mqtt.Expiry(3600))
		require.True(t, x.Ack.SessionPresent)
		require.Equal(t, "once", string(x.Receive().Payload)) // and completes it
		x.ExpectNoMessage(500 * time.Millisecond)
		c.Kill(successor)
		time.Sleep(4 * time.Second)
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubRec](pub).ReasonCode)
		x = mqtt.Connect(t, c, last, id, mqtt.Expiry(3600))
		require.True(t, x.Ack.SessionPresent)
		x.ExpectNoMessage(3 * time.Second)
	}, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
}

// Guarantee 5: a node takes over a session, and its connection to the store hangs. The node is
// evicted and joins again. Its successor has read the session meanwhile, and fails, so that the
// node takes over the session a second time. The result of its first attempt to read it must not
// end the session.
func TestLateReadDoesNotEndASession(t *testing.T) {
	s := clustertest.NewSharedStorage()
	bubble.Of(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		leader := c.Leader()
		owner, slow, other, last := (leader+1)%5, (leader+2)%5, (leader+3)%5, (leader+4)%5
		id := clientWithSuccessors(c, [][]int{{owner}, {owner, slow}, {owner, other}},
			[]int{slow, other, slow})
		x := mqtt.Connect(t, c, owner, id, mqtt.Clean, mqtt.Expiry(3600))
		x.Subscribe(1, "t", unusedGroup)
		x.Disconnect()
		pub := mqtt.Connect(t, c, last, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(1, "t", "1"))
		s.Hold(c.Node(slow).Name)
		c.Kill(owner)
		time.Sleep(4 * time.Second)
		c.Partition([]int{slow}, []int{leader, other, last})
		time.Sleep(4 * time.Second) // other has the session
		c.Heal()
		time.Sleep(2 * time.Second) // slow is back
		c.Kill(other)
		time.Sleep(4 * time.Second) // slow has the session
		s.Resume()
		time.Sleep(2 * time.Second)
		x = mqtt.Connect(t, c, last, id, mqtt.Expiry(3600))
		require.True(t, x.Ack.SessionPresent)
		require.Equal(t, "1", string(x.Receive().Payload))
	}, clustertest.WithSharedStorage(s))
}

// unusedGroup keeps a failover from leaving a session for later. Its successor would then not
// follow from its ClientID.
const unusedGroup = "$share/unused/unused"

// clientWithSuccessors returns a ClientID whose session goes to successors[i] while the nodes
// gone[i] are not members. The client must subscribe to unusedGroup.
func clientWithSuccessors(c *clustertest.Cluster, gone [][]int, successors []int) string {
	successor := func(id string, gone []int) string {
		var names []string
		for i := range c.Nodes() {
			if !slices.Contains(gone, i) {
				names = append(names, c.Node(i).Name)
			}
		}
		slices.Sort(names)
		h := fnv.New32a()
		_, _ = h.Write([]byte(id))
		return names[h.Sum32()%uint32(len(names))]
	}
	for n := 0; ; n++ {
		id := fmt.Sprint("x", n)
		fits := true
		for i, to := range successors {
			fits = fits && successor(id, gone[i]) == c.Node(to).Name
		}
		if fits {
			return id
		}
	}
}

func leaveSubscribed(t *testing.T, c *clustertest.Cluster, node int, id string, qos packets.QoS,
	filter string,
) {
	t.Helper()
	sub := mqtt.Connect(t, c, node, id, mqtt.Expiry(3600))
	sub.Subscribe(qos, filter)
	sub.Disconnect()
}

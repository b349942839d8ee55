package clustertest_test

import (
	"fmt"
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

// Guarantee 7: the strategies choose among all members in the cluster.
func TestSharedStrategies(t *testing.T) {
	total := func(counts []int) (n int) {
		for _, c := range counts {
			n += c
		}
		return n
	}
	for strategy, check := range map[shoal.SharedStrategy]func(t *testing.T, counts []int){
		shoal.SharedLocalFirst: func(t *testing.T, counts []int) {
			require.Equal(t, []int{60, 0, 0}, counts)
		},
		shoal.SharedRoundRobin: func(t *testing.T, counts []int) {
			require.Equal(t, []int{20, 20, 20}, counts)
		},
		shoal.SharedRandom: func(t *testing.T, counts []int) {
			for _, n := range counts {
				require.Greater(t, n, 2)
			}
		},
		shoal.SharedSticky: func(t *testing.T, counts []int) {
			require.Equal(t, []int{60, 0, 0}, counts)
		},
		shoal.SharedByClient: func(t *testing.T, counts []int) {
			for _, n := range counts {
				require.Zero(t, n%60)
			}
		},
		shoal.SharedLeastLoaded: func(t *testing.T, counts []int) {
			for _, n := range counts {
				require.NotZero(t, n)
			}
		},
	} {
		t.Run(strategy.String(), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				var members []*mqtttest.Client
				for i := range 3 {
					cl := mqtt.Connect(t, c, i, fmt.Sprint("worker", i), mqtt.Clean)
					cl.Subscribe(1, "$share/g/t")
					members = append(members, cl)
				}
				time.Sleep(time.Second) // that they are connected is told in the background
				pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
				for range 60 {
					require.Equal(t, packets.Success, pub.Publish(1, "t", "m"))
				}
				counts := make([]int, len(members))
				for i, cl := range members {
					counts[i] = cl.Count(100 * time.Millisecond)
				}
				require.Equal(t, 60, total(counts))
				check(t, counts)
			}, clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAnonymous(), shoal.WithSharedStrategy(strategy)}
			}))
		})
	}
}

// Guarantees 5 and 7: while the node with all members of a group is being lost, messages for the
// group wait for the members that another node takes over, even if they are published on that node.
func TestSharedSurvivesNodeLoss(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		member := mqtt.Connect(t, c, 2, "member", mqtt.Expiry(600))
		member.Subscribe(1, "$share/g/t")
		pubs := []*mqtttest.Client{
			mqtt.Connect(t, c, 0, "p0", mqtt.Clean),
			mqtt.Connect(t, c, 1, "p1", mqtt.Clean),
		}
		c.Kill(2)
		want := make(map[string]bool)
		var mu sync.Mutex
		var wg sync.WaitGroup
		for i, pub := range pubs {
			wg.Go(func() {
				for n := range 60 { // beyond the moment at which the node is evicted
					payload := fmt.Sprint(i, "/", n)
					pub.Send(&packets.Publish{
						TopicName: "t", QoS: 1, PacketID: uint16(n + 1),
						Payload: []byte(payload),
					})
					mu.Lock()
					want[payload] = true
					mu.Unlock()
					time.Sleep(50 * time.Millisecond)
				}
			})
		}
		wg.Wait()
		for _, pub := range pubs {
			for range 60 {
				require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
			}
		}
		member = mqtt.Connect(t, c, 0, "member", mqtt.Expiry(600))
		require.True(t, member.Ack.SessionPresent)
		for len(want) > 0 {
			delete(want, string(member.Receive().Payload))
		}
	})
}

// publishers publish to a shared group on several nodes, at a constant rate, until end.
type publishers struct {
	pubs []*mqtttest.Client
	wg   sync.WaitGroup
	stop chan struct{}
	sent []int
}

func startPublishers(t *testing.T, c *clustertest.Cluster, nodes ...int) *publishers {
	p := &publishers{stop: make(chan struct{}), sent: make([]int, len(nodes))}
	for i, node := range nodes {
		pub := mqtt.Connect(t, c, node, fmt.Sprint("pub", i), mqtt.Clean)
		p.pubs = append(p.pubs, pub)
		p.wg.Go(func() {
			for {
				select {
				case <-p.stop:
					return
				case <-time.After(30 * time.Millisecond):
				}
				p.sent[i]++
				pub.Send(&packets.Publish{
					TopicName: "t", QoS: 1, PacketID: uint16(p.sent[i]),
					Payload: fmt.Append(nil, i, "/", p.sent[i]),
				})
			}
		})
	}
	return p
}

// end returns the payloads of the accepted messages.
func (p *publishers) end(t *testing.T) map[string]bool {
	close(p.stop)
	p.wg.Wait()
	accepted := make(map[string]bool)
	for i, pub := range p.pubs {
		for n := range p.sent[i] {
			ack := mqtttest.Expect[*packets.PubAck](pub)
			if ack.ReasonCode == packets.Success {
				accepted[fmt.Sprint(i, "/", n+1)] = true
			}
		}
	}
	require.NotEmpty(t, accepted)
	return accepted
}

// Guarantees 4 and 7: messages for a shared group whose only member is moving to another node
// arrive there, wherever they were published. This also holds if the move fails because the new
// node fails, at any moment.
func TestSharedWhileMemberMoves(t *testing.T) {
	for lostAfter := range 8 {
		if !longtest.Enabled(t) && lostAfter%4 != 0 {
			continue
		}
		after := time.Duration(lostAfter) * 190 * time.Millisecond
		name := fmt.Sprint("new node lost after ", after)
		if lostAfter == 0 {
			name = "moves"
		}
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				from, to := r.Other, r.Publisher
				member := mqtt.Connect(t, c, from, "member", mqtt.Expiry(600))
				member.Subscribe(1, "$share/g/t")
				member.Disconnect()
				time.Sleep(200 * time.Millisecond)
				const way = 200 * time.Millisecond
				c.Network().SetDelay(c.Node(from).Name, c.Node(to).Name, way)
				p := startPublishers(t, c, from, r.Leader)
				again := mqtt.Dial(t, c, to)
				mqtt.SendConnect(again, "member", mqtt.Expiry(600))
				began := time.Now()
				if lostAfter == 0 {
					ack := mqtttest.Expect[*packets.ConnAck](again)
					require.Equal(t, packets.Success, ack.ReasonCode, "%v",
						ack.Properties.ReasonString)
					require.True(t, ack.SessionPresent)
					require.Greater(t, time.Since(began), 5*way, "it has taken its time")
					time.Sleep(time.Second)
				} else {
					time.Sleep(after)
					c.Kill(to)
					time.Sleep(4 * time.Second)
				}
				want := p.end(t)
				if lostAfter > 0 {
					again = mqtt.Connect(t, c, r.Leader, "member", mqtt.Expiry(600))
					require.True(t, again.Ack.SessionPresent)
				}
				had := make(map[string]bool)
				for len(want) > 0 {
					m := again.Receive()
					require.True(t, m.Dup || !had[string(m.Payload)], "%s came twice", m.Payload)
					had[string(m.Payload)] = true
					delete(want, string(m.Payload))
				}
			}, clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{ // the publishers go on after a refusal
					shoal.WithAnonymous(), shoal.WithRefusalCodes(),
					shoal.WithSharedStrategy(shoal.SharedLocalFirst),
				}
			}))
		})
	}
}

// TestSharedMemberThatKeepsNothingIsPassedOver checks guarantees 2 and 7 if all members of a group
// are disconnected. Messages are queued for a member with QoS 1 or 2, and not given to one with QoS
// 0, on whichever nodes they are.
func TestSharedMemberThatKeepsNothingIsPassedOver(t *testing.T) {
	for publisher, name := range []string{
		"beside the member of QoS 0",
		"beside the member of QoS 1", "beside nobody",
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				for qos := range 2 {
					m := mqtt.Connect(t, c, qos, []string{"forgets", "keeps"}[qos],
						mqtt.Expiry(600))
					m.Subscribe(packets.QoS(qos), "$share/g/t")
					m.Close()
				}
				time.Sleep(time.Second) // that they are away is told in the background
				pub := mqtt.Connect(t, c, publisher, "pub", mqtt.Clean)
				for _, p := range mqtt.Numbered(10) {
					require.Equal(t, packets.Success, pub.Publish(1, "t", p))
				}
				keeps := mqtt.Connect(t, c, 1, "keeps", mqtt.Expiry(600))
				for _, want := range mqtt.Numbered(10) {
					require.Equal(t, want, string(keeps.Receive().Payload))
				}
			})
		})
	}
}

// TestSharedGroupThatKeepsNothing checks guarantee 11: if all members of a group have QoS 0 and are
// disconnected, messages are dropped with a reason.
func TestSharedGroupThatKeepsNothing(t *testing.T) {
	for publisher, name := range []string{"beside the member", "elsewhere"} {
		t.Run(name, func(t *testing.T) {
			drops := make(chan shoal.DroppedEvent, 100)
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				m := mqtt.Connect(t, c, 0, "forgets", mqtt.Expiry(600))
				m.Subscribe(0, "$share/g/t")
				m.Close()
				time.Sleep(time.Second)
				pub := mqtt.Connect(t, c, publisher, "pub", mqtt.Clean)
				require.Equal(t, packets.Success, pub.Publish(1, "t", "m"))
				require.Equal(t, shoal.DroppedEvent{
					TopicName: "t", QoS: 1,
					Reason: shoal.DropOffline,
				}, <-drops)
			}, clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(dropHook(drops))}
			}))
		})
	}
}

// TestFullGroupDelaysNobodyElse checks guarantee 11: all consumers of a shared group are offline,
// and their queues are full, on one node or on two. More messages for the group are dropped with a
// reason, and acknowledged. They delay neither messages for other topics nor sessions that move.
func TestFullGroupDelaysNobodyElse(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	const queued, publishers, count = 10, 20, 500
	for members := 1; members <= 2; members++ {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			drops := make(chan shoal.DroppedEvent, publishers*count)
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				bubble.DelayAll(c, time.Millisecond)
				for i, node := range []int{r.Other, r.Leader}[:members] {
					m := mqtt.Connect(t, c, node, fmt.Sprint("consumer", i), mqtt.Expiry(3600))
					m.Subscribe(1, "$share/g/jobs")
					m.Close()
				}
				sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
				sub.Subscribe(1, "other")
				mqtt.Connect(t, c, r.Leader, "mover", mqtt.Expiry(600)).Close()
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
				time.Sleep(time.Second) // that the consumers are away is told in the background
				var wg sync.WaitGroup
				for i := range publishers {
					jobs := mqtt.Connect(t, c, r.Publisher, fmt.Sprint("jobs", i), mqtt.Clean)
					wg.Go(func() { publishMany(jobs, "jobs", count) })
				}
				time.Sleep(100 * time.Millisecond)

				began := time.Now()
				require.Equal(t, packets.Success, pub.Publish(1, "other", "m"))
				sub.Receive()
				mqtt.Connect(t, c, r.Other, "mover", mqtt.Expiry(600))
				require.Less(t, time.Since(began), 100*time.Millisecond)
				wg.Wait()
				for range publishers*count - members*queued {
					require.Equal(t, shoal.DropQueueFull, (<-drops).Reason)
				}
			}, clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{
					shoal.WithAnonymous(), shoal.WithHook(dropHook(drops)),
					shoal.WithLimits(shoal.Limits{QueuedMessages: queued}),
				}
			}))
		})
	}
}

// publishMany publishes messages with QoS 1, and does not wait for an answer before it sends the
// next one. All must be acknowledged with success.
func publishMany(pub *mqtttest.Client, topic string, count int) {
	const inFlight = 50
	for i := range count + inFlight {
		if i >= inFlight {
			require.Equal(pub.T, packets.Success, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
		}
		if i < count {
			pub.Send(&packets.Publish{TopicName: topic, QoS: 1, PacketID: uint16(i%inFlight + 1)})
		}
	}
}

// TestMemberThatIsAwayTakesWhatTheOthersHaveNoRoomFor checks guarantee 7: the queue of the only
// connected member of a group is full. The member that is offline then gets the messages, without
// any attempt to redeliver them to the full one.
func TestMemberThatIsAwayTakesWhatTheOthersHaveNoRoomFor(t *testing.T) {
	const queued = 50
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		full := mqtt.Connect(t, c, r.Publisher, "full", mqtt.Expiry(600))
		full.Subscribe(1, "$share/g/t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		publishMany(pub, "t", queued)
		away := mqtt.Connect(t, c, r.Publisher, "away", mqtt.Expiry(600))
		away.Subscribe(1, "$share/g/t")
		away.Close()
		time.Sleep(100 * time.Millisecond)
		publishMany(pub, "t", queued)
		away = mqtt.Connect(t, c, r.Publisher, "away", mqtt.Expiry(600))
		for range queued {
			away.NextPublish()
		}
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{
			QueuedMessages: queued, InFlightMinimum: queued, WhenFull: shoal.QueueDropNewest,
		})}
	}))
}

// Guarantees 7 and 11: the session of a member ends with an unacknowledged message, and the other
// members, on two nodes, are offline and have full queues. One of them takes the message
// nevertheless, so the client can return.
func TestFullGroupDoesNotLockAMemberOut(t *testing.T) {
	drops := make(chan shoal.DroppedEvent, 10)
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Clean)
		for i, node := range []int{r.Other, r.Leader} {
			m := mqtt.Connect(t, c, node, fmt.Sprint("away", i), mqtt.Expiry(3600))
			m.Subscribe(1, "$share/g/jobs", "filler")
			m.Close()
		}
		time.Sleep(time.Second) // that they are away is told in the background
		require.Equal(t, packets.Success, pub.Publish(1, "filler", "m"))
		worker := mqtt.Connect(t, c, r.Publisher, "worker", mqtt.Clean)
		worker.Subscribe(1, "$share/g/jobs")
		time.Sleep(time.Second)
		require.Equal(t, packets.Success, pub.Publish(1, "jobs", "left"))
		worker.NextPublish()
		worker.Close()
		time.Sleep(time.Second)

		began := time.Now()
		mqtt.Connect(t, c, r.Other, "worker", mqtt.Clean)
		require.Less(t, time.Since(began), time.Second)
		got := 0
		for i := range 2 {
			got += mqtt.Connect(t, c, r.Other, fmt.Sprint("away", i), mqtt.Expiry(3600)).Count(time.Second)
		}
		require.Equal(t, 3, got, "the filler for each, and the job")
		require.Empty(t, drops)
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithHook(dropHook(drops)),
			shoal.WithLimits(shoal.Limits{QueuedMessages: 1}),
		}
	}))
}

//go:build integration

package durability_test

import (
	"fmt"
	"sync/atomic"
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

// The sessions of a failed node are distributed among all remaining nodes.
func TestSuccessorsShareTheSessions(t *testing.T) {
	bubble.BothOf(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		const clients = 80
		for i := range clients {
			s := mqtt.Connect(t, c, 2, fmt.Sprint("s", i), mqtt.Expiry(600))
			s.Subscribe(1, fmt.Sprint("own/", i))
			s.Disconnect()
		}
		c.Kill(2)
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		for i := range clients {
			require.Equal(t, packets.Success, pub.Publish(1, fmt.Sprint("own/", i), "m"))
		}
		all := 0
		for i := range 5 {
			if i != 2 {
				n := c.Node(i).Broker().Metrics().Sessions
				require.Greater(t, n, clients/10, "node %d has too few", i)
				require.Less(t, n, clients/2, "node %d has too many", i)
				all += n
			}
		}
		require.Equal(t, clients+1, all)
		for i := range clients {
			s := mqtt.Connect(t, c, []int{0, 1, 3, 4}[i%4], fmt.Sprint("s", i), mqtt.Expiry(600))
			require.True(t, s.Ack.SessionPresent)
			require.Equal(t, "m", string(s.Receive().Payload))
			s.ExpectNoMessage(100 * time.Millisecond)
			s.Close()
		}
	})
}

// Guarantees 5 and 8: two of five nodes fail shortly after each other, while messages are being
// sent to both, and while the second one takes over sessions of the first. No message is lost, all
// are in order, and no QoS 2 message is repeated.
func TestChainOfLosses(t *testing.T) {
	pauses := []time.Duration{
		1700 * time.Millisecond, 0, 100 * time.Millisecond, 2200 * time.Millisecond,
		4 * time.Second,
	}
	for _, pause := range longtest.Or(t, pauses[:1], pauses) {
		t.Run(fmt.Sprint("after ", pause), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 5)
				r := bubble.RolesOf(t, c)
				first, second := r.Publisher, r.Other
				var rest []int
				for i := range 5 {
					if i != first && i != second {
						rest = append(rest, i)
					}
				}
				const clients, messages = 12, 120
				for i := range clients {
					s := mqtt.Connect(t, c, []int{first, second}[i%2], fmt.Sprint("s", i),
						mqtt.Expiry(600))
					s.Subscribe(packets.QoS(1+i/2%2), "t")
					if i%3 > 0 {
						s.Disconnect()
					}
				}
				pubs := []*mqtttest.Client{
					mqtt.Connect(t, c, rest[0], "p0", mqtt.Clean),
					mqtt.Connect(t, c, rest[1], "p1", mqtt.Clean),
				}
				done := make(chan struct{}, len(pubs))
				var refused atomic.Int32
				for k, p := range pubs {
					go func() {
						defer func() { done <- struct{}{} }()
						for i := range messages {
							// There are several messages at a time, so that some are being sent
							// whenever a node fails.
							p.Send(&packets.Publish{
								TopicName: "t", QoS: 2, PacketID: uint16(i + 1),
								Payload: fmt.Appendf(nil, "%d-%06d", k, i),
							})
							if i%5 == 4 {
								for range 5 {
									a := mqtttest.Expect[*packets.PubRec](p)
									if a.ReasonCode.IsError() {
										refused.Add(1)
									}
									p.Send(&packets.PubRel{PacketID: a.PacketID})
								}
								for range 5 {
									mqtttest.Expect[*packets.PubComp](p)
								}
								time.Sleep(300 * time.Millisecond)
							}
						}
					}()
				}
				time.Sleep(500 * time.Millisecond)
				c.Kill(first)
				time.Sleep(pause)
				c.Kill(second)
				for range pubs {
					<-done
				}
				require.Zero(t, refused.Load())
				subs := make([]*mqtttest.Client, clients)
				for i := range subs {
					s := mqtt.Connect(t, c, rest[i%3], fmt.Sprint("s", i), mqtt.Expiry(600))
					subs[i] = s
					require.True(t, s.Ack.SessionPresent, "client %d", i)
					next := [2]int{}
					for next != [2]int{messages, messages} {
						m := s.Receive()
						var k, n int
						_, err := fmt.Sscanf(string(m.Payload), "%d-%d", &k, &n)
						require.NoError(t, err)
						if m.QoS == 1 && n < next[k] {
							require.True(t, m.Dup, "client %d had %s before", i, m.Payload)
							continue
						}
						require.Equal(t, next[k], n, "client %d, publisher %d, QoS %d", i, k, m.QoS)
						next[k]++
					}
				}
				time.Sleep(time.Second)
				for _, s := range subs {
					s.ExpectNoMessage(time.Millisecond)
				}
			})
		})
	}
}

package clustertest_test

import (
	"io"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/longtest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: the connection of a client with a delayed will breaks, and the next CONNECT is
// refused, because its node cannot reach the home of the session. The client does not come back.
// The will comes once, after its delay, also if a node is lost.
func TestWillComesAfterARefusedConnect(t *testing.T) {
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	refuse := func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
		t.Helper()
		ack := mqtt.Expect[*packets.ConnAck](connectToDeafNode(t, c, r))
		require.True(t, ack.ReasonCode.IsError())
	}
	cases := map[string]func(*testing.T, *clustertest.Cluster, bubble.Roles){
		"no loss": refuse,
		"refused again and again": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
			for range 3 {
				refuse(t, c, r)
				c.Heal() // otherwise the leader relays the connection before long
			}
		},
		"home lost": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
			refuse(t, c, r)
			c.Kill(r.Publisher)
		},
		"home restarts": func(t *testing.T, c *clustertest.Cluster, r bubble.Roles) {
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
	for name, happens := range longtest.Cases(t, cases, "home lost") {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(3600))
				sub.Subscribe(1, "will")
				mqtt.Connect(t, c, r.Publisher, "ill", mqtt.Expiry(600),
					mqtt.Will("will", "last words", 1, 60)).Drop()
				began := time.Now()
				happens(t, c, r)
				sub.Silent(time.Until(began.Add(59 * time.Second)))
				require.Equal(t, "last words", string(sub.Receive().Payload))
				sub.Silent(time.Minute)
			})
		})
	}
}

// The same, but the client comes back in time. Its will is void [MQTT-3.1.3-9].
func TestWillIsVoidAfterARefusedConnect(t *testing.T) {
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	for _, lost := range []bool{false, true} {
		t.Run(map[bool]string{false: "no loss", true: "home lost"}[lost], func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Expiry(3600))
				sub.Subscribe(1, "will")
				mqtt.Connect(t, c, r.Publisher, "ill", mqtt.Expiry(600),
					mqtt.Will("will", "last words", 1, 60)).Drop()
				refused := mqtt.Expect[*packets.ConnAck](connectToDeafNode(t, c, r))
				require.True(t, refused.ReasonCode.IsError())
				c.Heal()
				if lost {
					c.Kill(r.Publisher)
				}
				back := mqtt.Connect(t, c, r.Other, "ill", mqtt.Expiry(600))
				require.True(t, back.Ack.SessionPresent)
				sub.Silent(time.Minute)
			})
		})
	}
}

// connectToDeafNode sends the CONNECT of a client to a node that cannot reach the home of its
// session. The will is the same as that of the last connection.
func connectToDeafNode(t *testing.T, c *clustertest.Cluster, r bubble.Roles) *mqtt.Client {
	t.Helper()
	time.Sleep(100 * time.Millisecond)
	c.Cut(r.Publisher, r.Other)
	c.Cut(r.Other, r.Publisher)
	again := mqtt.Dial(t, c, r.Other)
	again.SendConnect("ill", mqtt.Expiry(600), mqtt.Will("will", "last words", 1, 60))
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
		"the node stops before its claim is agreed": {
			before: func(c *clustertest.Cluster, r bubble.Roles) {
				bubble.DelayAll(c, 40*time.Millisecond)
			},
			after:   func(c *clustertest.Cluster, r bubble.Roles) { c.Stop(r.Other) },
			refused: true,
		},
		"the node does not hear that its claim is agreed": {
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
				mqtt.Connect(t, c, r.Publisher, "ill", mqtt.Expiry(600)).Leave()
				c.Cut(r.Publisher, r.Other) // the session cannot move, so the CONNECT fails
				c.Cut(r.Other, r.Publisher)
				if tc.before != nil {
					tc.before(c, r)
				}
				ill := mqtt.Dial(t, c, r.Other)
				ill.SendConnect("ill", mqtt.Expiry(600), mqtt.Will("will", "once", 1, 0))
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
				sub.Silent(time.Minute)
			})
		})
	}
}

func isolate(c *clustertest.Cluster, r bubble.Roles) {
	c.Partition([]int{r.Other}, []int{r.Leader, r.Publisher})
}

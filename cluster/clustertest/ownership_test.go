package clustertest_test

import (
	"fmt"
	"os"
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

// Guarantees 3 and 4: a client reconnects ten times a second, each time to another node and without
// a DISCONNECT. It never has two active connections, and loses no queued message.
func TestTenConnectionsASecond(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		sub := mqtt.Connect(t, c, 0, "x", mqtt.Expiry(600))
		sub.Subscribe(2, "t/#")
		const rounds = 100
		next := map[string]int{}
		take := func(m *packets.Publish) {
			t.Helper()
			want := fmt.Sprintf("%06d", next[m.TopicName])
			if m.QoS == 1 && m.Dup && string(m.Payload) < want {
				return // its acknowledgement was lost with its connection
			}
			require.Equal(t, want, string(m.Payload), "%s", m.TopicName)
			next[m.TopicName]++
		}
		for round := range rounds {
			began := time.Now()
			for qos := range packets.QoS(3) {
				if qos > 0 {
					require.Equal(t, packets.Success, pub.Publish(qos, fmt.Sprint("t/", qos), fmt.Sprintf("%06d", round)))
				}
			}
			if round%4 > 1 {
				take(sub.Receive())
			}
			old := sub
			sub = mqtt.Connect(t, c, (round+1)%3, "x", mqtt.Expiry(600))
			require.True(t, sub.Ack.SessionPresent, "round %d", round)
			b, err := packets.Append(nil, &packets.PingReq{}, packets.V5)
			require.NoError(t, err)
			_, _ = old.Conn.Write(b)
			for {
				p, err := old.Read(time.Second)
				if err != nil {
					require.NotErrorIs(t, err, os.ErrDeadlineExceeded,
						"round %d: the connection before lives", round)
					break
				}
				_, answers := p.(*packets.PingResp)
				require.False(t, answers, "round %d: the connection before answers", round)
			}
			time.Sleep(100*time.Millisecond - time.Since(began))
		}
		for next["t/1"] < rounds || next["t/2"] < rounds {
			take(sub.Receive())
		}
		sub.ExpectNoMessage(time.Second)
	})
}

// Guarantee 5: the delay of a will starts when the client disconnects, even if its node fails in
// the meantime. If the client returns to any node in time, the will is never published.
func TestWillDelayOverLoss(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		watch := mqtt.Connect(t, c, 0, "watch", mqtt.Clean)
		watch.Subscribe(1, "will/#")
		const delay = 20
		// The stored time is in whole seconds.
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(1900 * time.Millisecond)))
		mqtt.Connect(t, c, 2, "gone", mqtt.Expiry(600),
			mqtt.Will("will/gone", "1", 1, delay)).Close()
		back := mqtt.Connect(t, c, 2, "back", mqtt.Expiry(600),
			mqtt.Will("will/back", "2", 1, delay))
		back.Close()
		went := time.Now()
		time.Sleep(8 * time.Second)
		c.Kill(2)
		time.Sleep(4 * time.Second)
		mqtt.Connect(t, c, 1, "back", mqtt.Expiry(600)).Disconnect()
		require.Equal(t, "will/gone", watch.Receive().TopicName)
		require.GreaterOrEqual(t, time.Since(went).Seconds(), float64(delay))
		require.Less(t, time.Since(went).Seconds(), float64(delay+2))
		watch.ExpectNoMessage(longtest.Or(t, 20*time.Second, time.Minute))
	})
}

// Guarantee 5: a node has published a will, and fails before the others know this. The node that
// takes over the will does not deliver it again to clients that have had it.
func TestWillOnceOverLoss(t *testing.T) {
	for _, qos := range []packets.QoS{1, 2} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				guest := mqtt.Connect(t, c, r.Other, "guest", mqtt.Clean)
				persistent := mqtt.Connect(t, c, r.Leader, "lasting", mqtt.Expiry(600))
				guest.Subscribe(2, "will")
				persistent.Subscribe(2, "will")
				// The client's node has not told any other node that the client has the will.
				late := mqtt.Connect(t, c, r.Publisher, "late", mqtt.Expiry(600))
				late.Subscribe(1, "will")
				late.Disconnect()
				breaks := mqtt.Connect(t, c, r.Publisher, "breaks", mqtt.Clean,
					mqtt.Will("will", "once", qos, 0))
				bubble.Delay(c, r.Publisher, r.Other, r.Leader)
				breaks.Close()
				for _, s := range []*mqtttest.Client{guest, persistent} {
					require.Equal(t, "once", string(s.Receive().Payload))
				}
				c.Kill(r.Publisher)
				guest.ExpectNoMessage(10 * time.Second)
				persistent.ExpectNoMessage(time.Second)
				mqtt.Once(mqtt.Connect(t, c, r.Other, "late", mqtt.Expiry(600)))
			})
		})
	}
}

package clustertest_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/longtest"
	"github.com/shoalmq/shoal/packets"
)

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
				require.False(t, pub.Post("status", "online", 1, true).IsError())
				time.Sleep(500 * time.Millisecond)
				c.Kill(r.Publisher)
				pub.Drop()
				time.Sleep(100 * time.Millisecond)
				for _, to := range []int{r.Leader, r.Other} { // as between two data centres
					c.Network().SetDelay(c.Node(r.Publisher).Name, c.Node(to).Name,
						20*time.Millisecond)
				}
				c.StartAgain(r.Publisher)
				again := mqtt.Connect(t, c, r.Other, "pub", opts...)
				require.False(t, again.Post("status", "online again", 1, true).IsError())
				time.Sleep(10 * time.Second)
				reader := mqtt.Connect(t, c, r.Leader, "reader", mqtt.Clean)
				reader.Subscribe(1, "status")
				require.Equal(t, "online again", string(reader.Next().Payload))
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
				require.False(t, pub.Post("status", "online", 1, true).IsError())
				time.Sleep(500 * time.Millisecond)
				end(c, r.Publisher)
				pub.Drop()
				time.Sleep(10 * time.Second)
				again := mqtt.Connect(t, c, r.Other, "pub", mqtt.Clean, mqtt.Expiry(600), will)
				require.False(t, again.Post("status", "online again", 1, true).IsError())
				time.Sleep(time.Minute)
				reader := mqtt.Connect(t, c, r.Leader, "reader", mqtt.Clean)
				reader.Subscribe(1, "status")
				require.Equal(t, "online again", string(reader.Next().Payload))
			})
		})
	}
}

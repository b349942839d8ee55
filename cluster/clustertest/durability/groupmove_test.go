package durability_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/longtest"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a node restarts after it has sent the session of a group's only member to another
// node. It creates the session again, and that copy gets a message of the group. The move must not
// delete this message.
func TestHomeOfAMemberRestartsDuringTheMove(t *testing.T) {
	for i := range 8 { // around the moment at which the session is sent
		if i%3 != 1 && !longtest.Enabled(t) {
			continue
		}
		after := time.Duration(480+20*i) * time.Millisecond
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				home, next := r.Other, r.Publisher
				m := mqtt.Connect(t, c, home, "m", mqtt.Expiry(600))
				m.Subscribe(1, "$share/g/t")
				pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Clean)
				for _, to := range []int{home, r.Leader} {
					c.Network().SetDelay(c.Node(next).Name, c.Node(to).Name, 50*time.Millisecond)
				}
				m = mqtt.Dial(t, c, next)
				m.SendConnect("m", mqtt.Expiry(600))
				time.Sleep(after)
				c.Kill(home)
				c.StartAgain(home)
				const count = 40
				for i := range uint16(count) {
					pub.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: i + 1})
					time.Sleep(10 * time.Millisecond)
				}
				for range count {
					require.Equal(t, packets.Success, mqtt.Expect[*packets.PubAck](pub).ReasonCode)
				}
				require.True(t, mqtt.Expect[*packets.ConnAck](m).SessionPresent)
				require.Equal(t, count, len(m.Pending)+m.Count(5*time.Second))
			}, clustertest.WithDisk())
		})
	}
}

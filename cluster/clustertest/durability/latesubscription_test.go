package durability_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 8: a node gets one message before a client subscribes, and one after that. The node is
// lost before the sender has heard that it has them, so both go to the heir. The client has had the
// second message, and must not get the first one now. If an older subscription matches, the heir
// cannot know that the client has acknowledged them, and has to send both again at QoS 1.
func TestHeirGivesNoEarlierMessageToASubscription(t *testing.T) {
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
// gets from the heir.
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
	require.Equal(t, packets.Success, pub.Post("link", "opens the link", 0, false))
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
		mqtt.Expect[*packets.SubAck](sub)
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
	require.Equal(t, packets.Success, later.Post("t/x", "later", qos, false))
	for {
		m := sub.Receive()
		if string(m.Payload) == "later" {
			return early, late
		}
		late = append(late, string(m.Payload))
	}
}

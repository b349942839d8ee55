//go:build integration

package durability_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// blindfold lets no client read "t/x" whose ClientID starts with "denied".
type blindfold struct{ named }

func (blindfold) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if strings.HasPrefix(r.ClientID, "denied") {
		r.Restrict([]shoal.TopicRule{{Filter: "t/x"}, {Filter: "#", Allow: true}})
	}
	return nil
}

// member connects a member of a group. One whose ClientID starts with "small" takes no large
// packets.
func member(t *testing.T, c *clustertest.Cluster, node int, id string, qos packets.QoS,
) *mqtttest.Client {
	t.Helper()
	cl := mqtt.Connect(t, c, node, id, mqtt.Expiry(3600), func(p *packets.Connect) {
		if strings.HasPrefix(id, "small") {
			p.Properties.MaximumPacketSize = packets.Some(uint32(100))
		}
	})
	cl.Subscribe(qos, "$share/g/t/#")
	return cl
}

// unsuitable runs a test for each reason for which a connected member cannot get a message.
// publish publishes such a message on each node.
func unsuitable(t *testing.T,
	fn func(t *testing.T, c *clustertest.Cluster, id string, qos packets.QoS, publish func()),
) {
	t.Helper()
	for id, qos := range map[string]packets.QoS{"small0": 0, "small1": 1, "denied": 1} {
		t.Run(id, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				fn(t, c, id, qos, func() {
					time.Sleep(time.Second)
					for node := range 3 {
						m := shoal.Message{TopicName: "t/x", QoS: 1, Payload: make([]byte, 200)}
						require.NoError(t, c.Node(node).Broker().Publish(t.Context(), m))
					}
					time.Sleep(time.Second)
				})
			}, clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAuthenticator(blindfold{})}
			}))
		})
	}
}

// Guarantee 7: a connected member on any node that can get a message comes before an absent one.
func TestMessageFindsTheMemberThatCanGetIt(t *testing.T) {
	unsuitable(t, func(t *testing.T, c *clustertest.Cluster, id string, qos packets.QoS,
		publish func(),
	) {
		for node := range 2 {
			member(t, c, node, fmt.Sprint(id, node), qos)
			member(t, c, node, fmt.Sprint("away", node), 1).Disconnect()
		}
		able := member(t, c, 2, "able", 1)
		for range 3 {
			publish()
			require.Equal(t, 3, able.Count(time.Second))
		}
	})
}

// A message that no connected member can get rests with an absent one, until a member connects.
func TestMessageThatNoConnectedMemberCanGetRests(t *testing.T) {
	unsuitable(t, func(t *testing.T, c *clustertest.Cluster, id string, qos packets.QoS,
		publish func(),
	) {
		entries := func() uint64 { return c.Node(c.Leader()).Status().AppliedIndex }
		member(t, c, 0, id, qos)
		for node := range 2 {
			away := fmt.Sprint("away", node)
			member(t, c, node, away, 1).Disconnect()
			publish()
			before := entries()
			time.Sleep(10 * time.Second)
			require.Less(t, entries()-before, uint64(10), "the messages keep moving")

			able := member(t, c, 0, "able", 1)
			for range 3 {
				able.Receive()
			}
			able.Unsubscribe("$share/g/t/#")
			require.NoError(t, c.Node(0).Broker().DeleteSession(t.Context(), away))
		}
	})
}

func TestMessageThatIsTooLargeForAllMembersIsDroppedAsSuch(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		member(t, c, 0, "small0", 0)
		member(t, c, 1, "small1", 1)
		pub := mqtt.Connect(t, c, 2, "pub")
		for range 10 {
			pub.Publish(1, "t/x", string(make([]byte, 200)))
		}
		time.Sleep(time.Second)
		var tooLarge uint64
		for node := range 3 {
			tooLarge += c.Node(node).Broker().Metrics().Dropped[shoal.DropTooLarge]
		}
		require.Equal(t, uint64(10), tooLarge)
	})
}

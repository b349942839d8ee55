package mqtt_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// source returns the other broker for bridgetest.RunInbound.
func source(t testing.TB, addr string) bridgetest.Source {
	w := join(t, addr, "sender")
	return bridgetest.Source{
		Bridge: func(_ testing.TB, prefix string) shoal.Bridge {
			return mqtt.New(mqtt.Config{
				Addresses: []string{"mqtt://" + addr}, ClientID: "bridge",
				In: []mqtt.Rule{{Filter: "#", LocalPrefix: prefix, RemotePrefix: "far/"}},
			})
		},
		Send: func(t testing.TB, name, payload string) {
			w.publish(t, &packets.Publish{
				TopicName: "far/" + name, QoS: 1, Retain: true, Payload: []byte(payload),
			})
		},
	}
}

func TestInboundFromShoal(t *testing.T) {
	t.Parallel()
	bridgetest.RunInbound(t, func(t *testing.T) bridgetest.Source {
		a := startAnother(t)
		s := source(t, a.addr)
		s.Away, s.Back = a.stop, a.start
		return s
	})
}

// A bridge that cannot subscribe gets nothing, however well it is connected.
func TestOmittedSubscriptionIsAProblem(t *testing.T) {
	t.Parallel()
	b, accept := scripted(t, mqtt.Rule{Filter: "in/#"}, mqtt.Rule{Filter: "plain"})
	ack := new(packets.ConnAck)
	ack.Properties.WildcardSubscriptionAvailable = packets.Some(byte(0))
	c := accept(ack)
	require.Equal(t, []string{"plain"}, subscribed(c))
	require.Contains(t, b.Bridges()[0].Problem, `no subscription to "in/#"`)

	c.Close()
	subscribed(accept(new(packets.ConnAck)))
	bridgetest.Eventually(t, "the problem ends", func() bool { return b.Bridges()[0].Problem == "" })
}

package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/metrics"
	"github.com/shoalmq/shoal/packets"
)

// A message that expires on its way from another node is not delivered [MQTT-3.3.2-5], even if the
// subscriber gets it with QoS 0, and it need not wait in a queue.
func TestMessageExpiresOnItsWayFromAnotherNode(t *testing.T) {
	n := newSending(t, "x")
	m := n.member("m", "t")
	*m.Internals().Subs["t"].Internals().QoS = 0
	n.connect(m)
	for _, qos := range []packets.QoS{0, 1} {
		n.receivesExpiring(qos, -time.Second)
		require.Zero(t, (*m.Internals().Conn).Internals().Out.Len())
		n.receivesExpiring(qos, time.Second)
		require.NotZero(t, (*m.Internals().Conn).Internals().Out.Len())
		(*m.Internals().Conn).Internals().Out.Reset()
	}
	require.EqualValues(t, 2, n.b.Metrics().Dropped[metrics.DropExpired])
}

// receivesExpiring delivers a message that another node has forwarded, and that expires after some
// time.
func (s *sending) receivesExpiring(qos packets.QoS, after time.Duration) {
	r := engine.RoutedFixture{
		Packet: &packets.Publish{TopicName: "t", QoS: qos}, ID: s.b.NewID(), Publisher: "p",
		Expires: s.b.Nano() + int64(after),
	}.Build()
	b := engine.AppendForward(forward.NewBatchBuffer(), r, nil)
	(*stateMachine)(s.clusterNode).Receive("x", b, func(err error) { require.NoError(s.t, err) })
}

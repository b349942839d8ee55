package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// A message that expires on its way from another node is not delivered [MQTT-3.3.2-5], even if the
// subscriber gets it with QoS 0, and it need not wait in a queue.
func TestMessageExpiresOnItsWayFromAnotherNode(t *testing.T) {
	n := newSending(t, "x")
	m := n.member("m", "t")
	m.subs["t"].qos = 0
	n.connect(m)
	for _, qos := range []packets.QoS{0, 1} {
		n.receivesExpiring(qos, -time.Second)
		require.Zero(t, m.conn.out.Len())
		n.receivesExpiring(qos, time.Second)
		require.NotZero(t, m.conn.out.Len())
		m.conn.out.Reset()
	}
	require.EqualValues(t, 2, n.b.Metrics().Dropped[DropExpired])
}

// receivesExpiring delivers a message that another node has forwarded, and that expires after some
// time.
func (s *sending) receivesExpiring(qos packets.QoS, after time.Duration) {
	r := &routed{
		packet: &packets.Publish{TopicName: "t", QoS: qos}, id: s.b.newID(), publisher: "p",
		expires: s.b.nano() + int64(after),
	}
	b := appendForward(newBatchBuffer(), r, nil)
	(*stateMachine)(s.clusterNode).Receive("x", b, func(err error) { require.NoError(s.t, err) })
}

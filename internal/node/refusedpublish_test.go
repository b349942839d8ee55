package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 8: a node without a lease refuses a message, and may have a lease again a moment later.
// It ends the connection and does not answer. If it accepted the next message, and the connection
// ended before the client had heard of the refusal, subscribers would get the refused message after
// that one. See TestChaosOnDisk with the seed 1798110101437779.
func TestNodeWithoutALeaseEndsConnectionsThatPublish(t *testing.T) {
	for _, version := range []packets.Version{packets.V311, packets.V5} {
		for _, qos := range []packets.QoS{1, 2} {
			n := newSending(t)
			s := n.member("pub", "t")
			c := engine.ConnFixture{B: n.b, S: s, Version: version, Limits: s.Internals().Limits}.Build()
			*s.Internals().Conn = c
			sc := n.b.NewBatch()
			*sc.Internals().Reason = membership.ReasonNotServing
			end, goesOn := c.Internals().RefusedPublish(sc, &packets.Publish{QoS: qos, PacketID: 7},
				packets.ServerUnavailable)
			require.False(t, goesOn, "MQTT %v, QoS %d", version, qos)
			require.Equal(t, packets.ServerUnavailable, end.Internals().Code)
			require.ErrorIs(t, end.Internals().Err, errs.ErrNotServing)
		}
	}
}

package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: two nodes are lost one after another, and this node inherits sessions from both.
// Messages for the sessions of the second node wait until these are restored, and not only until
// those of the first one are.
func TestMessagesWaitForEachAdoptionOfTheirOwn(t *testing.T) {
	n := newSending(t)
	n.remote.hold(5, "self", []string{"first", "both"})
	n.remote.hold(7, "self", []string{"second", "both"})
	n.failovers.queue = []*failover{{index: 7}} // not taken yet
	held := func(topic string) int {
		n.failovers.held = nil
		sc := n.b.NewBatch()
		m := &core.Message{TopicName: topic, QoS: 1}
		p := engine.PublishOfShared(m)
		sc.Routed().Internals().BeginAgain(&p, m, sc.Nano())
		require.Equal(t, packets.QoS(1), sc.Routed().QoS())
		n.Route(sc)
		return len(n.failovers.held)
	}
	require.Equal(t, 1, held("first"))
	require.Equal(t, 1, held("second"))
	require.Equal(t, 2, held("both"))
	n.remote.release(5)
	require.Zero(t, held("first"))
	require.Equal(t, 1, held("second"))
	require.Equal(t, 1, held("both"))
	n.remote.release(7)
	require.Zero(t, held("second"))
}

package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: x is lost while a message is being matched with the routes, which takes long because
// there are many. If the message is sent to the heir of x only, it must say that its sender knew of
// the loss. Otherwise the heir expects it to come back from x.
func TestLossWhileAMessageIsMatched(t *testing.T) {
	const many = 20_000
	for i := range 30 {
		n := newSending(t, "x", "y", "z")
		n.State().SetRoute("x", "+", fsm.Members{All: 1})
		index, y := n.remote.index.Load(), n.Forwarder.Peer("y")
		for range many {
			index.Add("t", route{Route: &fsm.Route{Node: "y", Filter: "t"}, peer: y})
		}
		routed := make(chan struct{})
		go func() {
			defer close(routed)
			sc := n.b.NewBatch()
			p := packets.Publish{TopicName: "t", QoS: 1}
			sc.Routed().Internals().Begin(&p, "publisher", nil, sc)
			n.clusterNode.Route(sc)
			sc.Release()
		}()
		time.Sleep(time.Duration(i) * 10 * time.Microsecond)
		n.Member.Internals().BegunAt.Store(9) // as in inherit
		n.State().SetRoute("z", "+", fsm.Members{All: 1})
		n.State().SetRoute("x", "+", fsm.Members{})
		<-routed
		steps := make(map[string]uint64)
		for _, f := range n.take() {
			id, _, err := forward.OpenBatch(f.buf)
			require.NoError(t, err)
			steps[f.node] = id.Index
		}
		if _, toLost := steps["x"]; !toLost {
			require.EqualValues(t, 9, steps["z"])
		}
	}
}

package node

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
)

// settleRoutes acts as if all nodes had learned of the node's routes.
func settleRoutes(n *sending) {
	l := n.Routes()
	l.Internals().Mu.Lock()
	defer l.Internals().Mu.Unlock()
	*l.Internals().Propagated = l.Internals().Seq
	close(*l.Internals().Done)
	*l.Internals().Done = make(chan struct{})
}

// [MQTT-4.6.0-5]: a SUBSCRIBE got no SUBACK, and its client has connected to another node. That
// node must not collect messages which are not yet routed to the session's home.
func TestSessionIsOfferedOnlyWhenItsRoutesAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		defer (*n.Member.Internals().Cancel)()
		s := n.member("m", "t")
		*s.Internals().Expiry, *s.Internals().Durable = 60, true
		n.b.Sessions().Internals().Put(s)
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "self", Epoch: 2}
		offered := make(chan error, 1)
		go func() {
			_, err := n.offer(t.Context(), "m", 2, false, false)
			offered <- err
		}()
		synctest.Wait()
		require.Empty(t, offered)
		settleRoutes(n)
		require.NoError(t, <-offered)
	})
}

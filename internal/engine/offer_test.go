package engine

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
)

// settleRoutes acts as if all nodes had learned of the node's routes.
func settleRoutes(n *sending) {
	l := n.routes
	l.mu.Lock()
	defer l.mu.Unlock()
	l.propagated = l.seq
	close(l.done)
	l.done = make(chan struct{})
}

// [MQTT-4.6.0-5]: a SUBSCRIBE got no SUBACK, and its client has connected to another node. That
// node must not collect messages which are not yet routed to the session's home.
func TestSessionIsOfferedOnlyWhenItsRoutesAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		defer n.cancel()
		s := n.member("m", "t")
		s.expiry, s.durable = 60, true
		n.b.sessions.put(s)
		n.state.Facts().Owners["m"] = &fsm.Owner{Node: "x", Home: "self", Epoch: 2}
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

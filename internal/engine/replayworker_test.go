package engine

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// The connection of a client is still looking for retained messages when its next connection
// subscribes. The second subscription must get its messages too [MQTT-3.3.1-9]. Until then, the
// session could not move.
func TestReplayThatWasAddedMeanwhileIsSent(t *testing.T) {
	n := newSending(t)
	defer n.cancel()
	s := n.member("m", "first")
	n.subscribeToo(s, "second")
	n.b.retainedStore.set(&core.Message{TopicName: "first", Payload: []byte("x"), Publisher: "p"}, "")
	n.state.Facts().Owners["p"] = &fsm.Owner{Creator: fsm.Creator{Known: true}}
	replay := func(filter string) {
		sc := n.b.newBatch()
		defer sc.release()
		n.b.sendRetained(sc, s.subs[filter], true)
	}
	asked := false
	n.b.cfg.Compatibility.RetainedRights = true
	n.b.access.Authorize = func(context.Context, AccessRequest) error {
		asked = true
		replay("second")
		return nil
	}
	replay("first")
	n.b.wg.Wait()
	require.True(t, asked)
	require.True(t, s.isQuiescent())
}

package node

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// The connection of a client is still looking for retained messages when its next connection
// subscribes. The second subscription must get its messages too [MQTT-3.3.1-9]. Until then, the
// session could not move.
func TestReplayThatWasAddedMeanwhileIsSent(t *testing.T) {
	n := newSending(t)
	defer (*n.Member.Internals().Cancel)()
	s := n.member("m", "first")
	n.subscribeToo(s, "second")
	n.b.RetainedStore().Set(&core.Message{TopicName: "first", Payload: []byte("x"), Publisher: "p"}, "")
	n.State().Facts().Placements["p"] = &fsm.Placement{Creator: fsm.Creator{Known: true}}
	replay := func(filter string) {
		sc := n.b.NewBatch()
		defer sc.Release()
		n.b.Internals().SendRetained(sc, s.Internals().Subs[filter], true)
	}
	asked := false
	n.b.Internals().Cfg.Compatibility.RetainedRights = true
	n.b.Internals().Access.Authorize = func(context.Context, engine.AccessRequest) error {
		asked = true
		replay("second")
		return nil
	}
	replay("first")
	n.b.Internals().Wg.Wait()
	require.True(t, asked)
	require.True(t, s.Internals().IsQuiescent())
}

package node

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
)

// Guarantee 1: one entry of the replicated log has several commands, and the last one announces a
// subscription. No node may say before that one that it knows the subscription. Otherwise a session
// that moves could lose messages.
func TestSubscriptionIsNotKnownBeforeItsCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		defer (*n.Member.Internals().Cancel)()
		sm := (*stateMachine)(n.clusterNode)
		synced := false
		go func() {
			req := membership.NewRequest(membership.CallSync)
			req = codec.AppendUint(codec.AppendString(req, "self"), n.State().Applied()+3)
			_, err := sm.Serve(t.Context(), "x", req)
			synced = err == nil
		}()
		for range 3 {
			synctest.Wait()
			require.False(t, synced)
			sm.Apply(7, "x", fsm.RoutesCommand(0))
		}
		synctest.Wait()
		require.True(t, synced)
	})
}

package cluster

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// idleMachine is the state machine of a replica that joins no cluster.
type idleMachine struct{ shoal.StateMachine }

func (idleMachine) ServingChanged(bool)     {}
func (idleMachine) Admits(shoal.Node) error { return nil }

// The roster of a replica's last cluster may report once more after the replica has entered the
// next one. It still has the replica's earlier address. If it compared that with the new address,
// it would take it for another node with the same name.
func TestRosterKeepsToItsOwnLog(t *testing.T) {
	c := New(Config{Disposable: true})
	replica := clusterapi.StatelessLogOf(c)
	self, err := c.Self()
	require.NoError(t, err)
	require.NoError(t, c.Start(t.Context(), self, idleMachine{}))
	defer func() { require.NoError(t, c.Close()) }()
	old := runningOf(c)
	replica.Abandon()
	require.NoError(t, replica.Enter(1, false))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var reported []shoal.Node
	require.NoError(t, old.roster.Run(ctx, self, func(live []shoal.Node) {
		reported = live
		cancel()
	}))
	require.Equal(t, []shoal.Node{old.log.Self()}, reported)
}

package transport

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/wal"
)

// A node without a log changes to another cluster that calls it, but not while raft handles a
// request of the first one, which may bring the log.
func TestNodeWithoutALogChangesClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logless := true
		i := NewIdentity(raft.NewInmemStore(), func() bool { return logless })
		require.False(t, i.Invited())
		require.ErrorIs(t, i.Enter(0), errPreamble)
		i.Promise(2)
		require.NoError(t, i.Enter(1))
		require.Zero(t, i.Get())
		require.ErrorIs(t, i.Enter(2), errOtherCluster)
		require.NoError(t, i.Enter(1))
		i.Exit()
		require.ErrorIs(t, i.Enter(2), errOtherCluster, "the first request is not answered yet")
		i.Exit()
		require.NoError(t, i.Enter(2))
		require.True(t, i.isFounder())
		i.Exit()
		require.NoError(t, i.Enter(1))
		require.False(t, i.isFounder(),
			"this node may have voted in cluster 1 before it lost its data")
		i.Exit()

		require.True(t, i.Invited())
		time.Sleep(LostLogWait)
		require.False(t, i.Invited())

		logless = false
		require.EqualValues(t, 1, i.Get())
		require.ErrorIs(t, i.Enter(2), errOtherCluster)
		require.NoError(t, i.Enter(1))
	})
}

// A node that has had its identity before it started keeps it, even if its log is lost.
func TestNodeWithDataKeepsItsCluster(t *testing.T) {
	stable := raft.NewInmemStore()
	require.NoError(t, stable.SetUint64([]byte(wal.KeyCluster), 1))
	i := NewIdentity(stable, func() bool { return true })
	require.NoError(t, i.Load())
	require.EqualValues(t, 1, i.Get())
	require.ErrorIs(t, i.Enter(2), errOtherCluster)
}

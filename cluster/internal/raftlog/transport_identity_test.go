package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// A node without a log changes to another cluster that calls it, but not while raft handles a
// request of the first one, which may bring the log.
func TestNodeWithoutALogChangesClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logless := true
		i := &identity{stable: raft.NewInmemStore(), logless: func() bool { return logless }}
		require.False(t, i.invited())
		require.ErrorIs(t, i.enter(0), errPreamble)
		i.promise(2)
		require.NoError(t, i.enter(1))
		require.Zero(t, i.get())
		require.ErrorIs(t, i.enter(2), errOtherCluster)
		require.NoError(t, i.enter(1))
		i.exit()
		require.ErrorIs(t, i.enter(2), errOtherCluster, "the first request is not answered yet")
		i.exit()
		require.NoError(t, i.enter(2))
		require.True(t, i.founds())
		i.exit()
		require.NoError(t, i.enter(1))
		require.False(t, i.founds(),
			"this node may have voted in cluster 1 before it lost its data")
		i.exit()

		require.True(t, i.invited())
		time.Sleep(amnesiaWait)
		require.False(t, i.invited())

		logless = false
		require.EqualValues(t, 1, i.get())
		require.ErrorIs(t, i.enter(2), errOtherCluster)
		require.NoError(t, i.enter(1))
	})
}

// A node that has had its identity before it started keeps it, even if its log is lost.
func TestNodeWithDataKeepsItsCluster(t *testing.T) {
	stable := raft.NewInmemStore()
	require.NoError(t, stable.SetUint64([]byte(keyCluster), 1))
	i := &identity{stable: stable, logless: func() bool { return true }}
	require.NoError(t, i.load())
	require.EqualValues(t, 1, i.get())
	require.ErrorIs(t, i.enter(2), errOtherCluster)
}

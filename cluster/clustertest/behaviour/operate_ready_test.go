package behaviour_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/packets"
)

// ready asks a node as a health check does.
func (w *operated) ready(i int) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), 100*time.Millisecond)
	defer cancel()
	return w.node(i).Ready(ctx)
}

// reason returns what the status says about a node, according to that node.
func (w *operated) reason(i int) string {
	s, err := w.node(i).ClusterStatus(w.t.Context())
	require.NoError(w.t, err)
	for _, n := range s.Nodes {
		if n.Name == s.Self {
			return n.Reason
		}
	}
	return ""
}

func TestDrainedNodeIsNotReady(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		require.NoError(t, w.ready(1))
		require.NoError(t, w.node(1).Drain(t.Context(), shoal.DrainOptions{}))
		require.ErrorContains(t, w.ready(1), "drained")
		require.ErrorIs(t, w.node(1).Ready(t.Context()), shoal.ErrNotServing)
	})
}

func TestNodeAtItsLimitOfConnectionsIsNotReady(t *testing.T) {
	limits := shoal.ConnectionLimits{Broker: shoal.ConnectionLimit{Open: 1}}
	everywhere(t, withRules(shoal.WithConnectionLimits(limits)), func(t *testing.T, w *operated) {
		require.NoError(t, w.ready(1))
		c := w.connect(1, "c")
		require.ErrorContains(t, w.ready(1), "as many connections")
		require.Contains(t, w.reason(1), "as many connections")
		c.Disconnect()
		synctest.Wait()
		require.NoError(t, w.ready(1))
	})
}

func TestNodeWithAFullDiskSaysSo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &operated{t: t, cluster: clustertest.New(t, 3, clustertest.WithDisk())}
		w.cluster.FullDisk(1, true)
		w.absent(0, "c", "t")
		time.Sleep(10 * time.Second)
		require.ErrorContains(t, w.ready(1), "disk is full")
		require.Contains(t, w.reason(1), "disk is full")
		c := w.dial(1, "192.0.2.1", packets.V5)
		c.Timeout = time.Minute
		require.Contains(t, c.TryConnect(connectPacket("late")).Properties.ReasonString.Value,
			"disk is full")
		w.cluster.FullDisk(1, false)
		w.cluster.AwaitServing(1)
		require.NoError(t, w.ready(1))
	})
}

func TestEndOfASessionIsShownWithoutAMajority(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		w.absent(0, "c", "t")
		want := w.client(0, "c").ExpiresAt
		w.cluster.Kill(1)
		w.cluster.Kill(2)
		time.Sleep(10 * time.Second)
		require.WithinDuration(t, want, w.client(0, "c").ExpiresAt, time.Second)
	})
}

package clustertest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

func tableOf(c *clustertest.Cluster, node int) *shoal.Table {
	return c.Node(node).Broker().Table("things")
}

func putRecord(t *testing.T, c *clustertest.Cluster, node int, key string) error {
	t.Helper()
	_, err := tableOf(c, node).Put(t.Context(), shoal.Record{Key: key, Value: []byte("v")})
	return err
}

func requireRecords(t *testing.T, c *clustertest.Cluster, want int) {
	t.Helper()
	for node := range c.Nodes() {
		n, err := tableOf(c, node).Len(t.Context())
		require.NoError(t, err)
		require.Equal(t, want, n, "node %d", node)
	}
}

// A node that is cut off neither reads nor writes. It catches up from a snapshot, and its watcher
// is told.
func TestTableOfANodeThatWasAway(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		require.NoError(t, putRecord(t, c, 0, "deleted"))
		calls := make(chan []string, 100)
		go func() {
			_ = tableOf(c, 2).Watch(t.Context(), func(_ context.Context, k []string) { calls <- k })
		}()
		<-calls
		c.Partition([]int{0, 1}, []int{2})
		time.Sleep(20 * time.Second)
		require.NoError(t, tableOf(c, 0).Delete(t.Context(), "deleted", shoal.AnyVersion))
		for i := range 60 {
			require.NoError(t, putRecord(t, c, i%2, fmt.Sprint(i)))
			time.Sleep(time.Second)
		}
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := tableOf(c, 2).Get(short, "deleted")
		require.ErrorIs(t, err, shoal.ErrNotServing)
		require.ErrorIs(t, putRecord(t, c, 2, "refused"), shoal.ErrNotServing)
		c.Heal()
		requireRecords(t, c, 60)
		require.Nil(t, <-calls)
	}, clustertest.WithDisk(), clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.SnapshotEntries, cfg.SnapshotBytes = 8, 1000
	}))
}

// While the shared store fails, no write is confirmed. After it was emptied, it gets the records
// again, so that they survive the loss of all nodes.
func TestTablesWithAStoreThatFails(t *testing.T) {
	store := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		require.NoError(t, putRecord(t, c, 0, "before"))
		store.Fail(errors.New("the store is away"))
		err := putRecord(t, c, 1, "meanwhile")
		require.Equal(t, packets.ServerUnavailable, shoal.ReasonCodeOf(err, 0))
		store.Fail(nil)
		time.Sleep(10 * time.Second)
		store.Empty()
		time.Sleep(10 * time.Second)
		for _, step := range []func(int){c.Kill, c.StartAgain, c.AwaitServing} {
			for i := range c.Nodes() {
				step(i)
			}
		}
		requireRecords(t, c, 2)
	}, clustertest.WithSharedStorage(store))
}

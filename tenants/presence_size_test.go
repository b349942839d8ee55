package tenants_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func tableBytes(t *testing.T, b *shoal.Broker) (bytes int) {
	records, err := b.Table("shoal.presence").List(t.Context(), shoal.TableListOptions{Limit: 10_000})
	require.NoError(t, err)
	for _, r := range records {
		bytes += len(r.Key) + len(r.Value)
	}
	return bytes
}

func TestLongNamesOfOfflineClientsAreLimitedInBytes(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, d *database) {
		long := strings.Repeat("x", 65_000)
		visit := func(id, user string, stays time.Duration) {
			cl := mqtttest.New(t, c.Dial(t, 0), packets.V5)
			cl.Connect(&packets.Connect{ClientID: id, UserName: packets.Some(user)})
			time.Sleep(stays)
			cl.Disconnect()
		}
		for i := range 50 {
			visit(fmt.Sprint(i, long), "ann", 0)
			visit(fmt.Sprint(i), long, 150*time.Millisecond) // long enough to be recorded as online
		}
		visit("usual", "ann", 0)
		connect(t, c.Dial(t, 0), long)
		time.Sleep(time.Second)
		require.Less(t, tableBytes(t, c.Node(1).Broker()), 3<<20)

		view := d.view()
		require.Equal(t, "disconnected", view["usual"])
		require.Equal(t, "@"+c.Node(0).Name, view[long])
		delete(view, long)
		for id, state := range view {
			require.NotContains(t, state, "@", "%.10s is still online", id)
		}
	})
}

// An earlier release may have left such records.
func TestLongNamesOfOfflineClientsAreForgottenEarly(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	watchInCluster(t, func(t *testing.T, c *clustertest.Cluster, _ *database) {
		cl := mqtttest.New(t, c.Dial(t, 0), packets.V5)
		cl.Connect(&packets.Connect{ClientID: "first", UserName: packets.Some(strings.Repeat("x", 65_000))})
		cl.Disconnect()
		time.Sleep(time.Second)
		table := c.Node(0).Broker().Table("shoal.presence")
		first, err := table.Get(t.Context(), "c/first")
		require.NoError(t, err)
		for i := range 70 {
			_, err := table.Put(t.Context(), shoal.Record{Key: fmt.Sprint("c/", i), Value: first.Value})
			require.NoError(t, err)
		}
		connect(t, c.Dial(t, 0), "later")
		time.Sleep(2 * time.Minute)
		require.Less(t, tableBytes(t, c.Node(1).Broker()), 1000)
	})
}

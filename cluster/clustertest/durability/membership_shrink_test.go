//go:build integration

package durability_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
)

// asInTheChart lets three nodes create their cluster together, with a short RemoveLostAfter.
var asInTheChart = clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
	cfg.Bootstrap = false
	cfg.ExpectNodes = 3
	cfg.RemoveLostAfter = 10 * time.Second
})

// These are the steps of "Remove a node" in docs/operations.md. Afterwards the removed nodes return
// with their old data, as the pods of a StatefulSet do.
func TestFromThreeNodesToOne(t *testing.T) {
	for name, removeThird := range map[string]func(*clustertest.Cluster){
		"stopped": func(c *clustertest.Cluster) { c.Stop(2) },
		"killed":  func(c *clustertest.Cluster) { c.Kill(2) },
		"removed": func(c *clustertest.Cluster) { c.Stop(2); c.Remove(2) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				awaitListed := func(count int) {
					eventually(t, 30*time.Second, fmt.Sprint(count, " nodes are listed"), func() bool {
						return len(c.Node(0).Cluster().Report().Nodes) == count
					})
				}
				queueOn(t, c, 2, "s")
				removeThird(c)
				awaitListed(2)
				c.Stop(1)
				awaitListed(1)
				c.Stop(0)
				c.Restart(0)
				publishOn(t, c, 0, "s", "alone")
				c.StartElsewhere(1)
				c.StartElsewhere(2)
				decide(t, c, time.Minute, 0, 1, 2)
				c.AwaitServing(2)
				expectQueue(t, c, 2, "s", "alone")
			}, clustertest.WithDisk(), asInTheChart)
		})
	}
}

// These are the steps of "A majority is lost permanently" in docs/operations.md.
func TestMajorityIsLostForGood(t *testing.T) {
	for _, tt := range []struct {
		name     string
		replaced []int
		restarts bool
	}{
		{"both are replaced", []int{0, 1}, false},
		{"one is replaced, and the survivor was killed too", []int{0}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				const survivor = 2
				queueOn(t, c, survivor, "s")
				c.Kill(0)
				c.Kill(1)
				if tt.restarts {
					c.Kill(survivor)
					c.StartAgain(survivor)
				}
				time.Sleep(20 * time.Second)
				for _, i := range tt.replaced {
					c.Wipe(i)
					c.StartElsewhere(i)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
				defer cancel()
				require.NoError(t, c.Node(0).Broker().Ready(ctx))
				c.AwaitServing(survivor)
				expectQueue(t, c, 0, "s")
			}, clustertest.WithDisk(), asInTheChart)
		})
	}
}

//go:build integration

package durability_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

// The replacement of a lost node has a new name and the old address, at once or much later.
func TestReplacementAtTheAddressOfALostNode(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Minute} {
		t.Run(pause.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				name := "c03"
				c := clustertest.New(t, 3, clustertest.WithDisk(),
					clustertest.WithConfig(func(i int, cfg *cluster.Config) {
						cfg.RemoveLostAfter = 30 * time.Second
						if i == 2 {
							cfg.Name = name
						}
					}))
				c.Kill(2)
				c.Wipe(2)
				time.Sleep(pause)
				name = "c09"
				c.StartAgain(2)
				eventually(t, time.Minute, "the replacement votes", func() bool {
					s := c.Node(2).Status()
					return s.Serving && slices.Equal(s.Voters, []string{"c01", "c02", "c09"})
				})
				eventually(t, time.Minute, "the lost node is removed", func() bool {
					return len(c.Node(0).Cluster().Report().Nodes) == 3
				})
				for i := range 3 {
					c.Kill(i)
				}
				c.StartAgain(1)
				c.StartAgain(2)
				require.NoError(t, c.Node(2).Broker().Ready(t.Context()))
			})
		})
	}
}

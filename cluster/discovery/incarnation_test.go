package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/discovery"
)

// A node that has left for good is welcome again, even if its clock was set back since: its run is
// another one, however the others find it.
func TestWelcomeWithAnEarlierClock(t *testing.T) {
	for name, listed := range map[string]bool{"gossip": false, "list": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
					if listed {
						cfg.Join = nil
						cfg.Discovery = discovery.Static{
							"10.0.0.1:17946", "10.0.0.2:17946", "10.0.0.3:17946",
						}
					}
				}))
				c.Node(2).Cluster().LeaveOnClose()
				c.Stop(2)
				require.Len(t, c.Node(0).Status().Voters, 2)
				c.SetClock(2, -time.Hour)
				c.Restart(2)
			})
		})
	}
}

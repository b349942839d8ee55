package clustertest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/internal/level"
)

// The leader raises the level while the last node begins to serve, so one start proves little.
func TestNewWaitsForTheFormatLevel(t *testing.T) {
	for range 30 {
		bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
			for i := range c.Nodes() {
				require.Equal(t, level.Own().Newest, c.Node(i).Cluster().FormatLevel())
			}
		})
	}
}

// Package replicatest compares the replicated state of the nodes of a simulated cluster.
package replicatest

import (
	"fmt"
	"maps"
	"time"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// Compare returns an error unless all nodes that serve come to have the same replicated state. The
// clients must have stopped. It waits for the entries that are still on their way.
func Compare(c *clustertest.Cluster) error {
	err := compareNow(c)
	for pause := 10 * time.Millisecond; err != nil && pause < 10*time.Second; pause *= 2 {
		time.Sleep(pause)
		err = compareNow(c)
	}
	return err
}

func compareNow(c *clustertest.Cluster) error {
	var last map[string]uint64
	var lastName string
	for i := range c.Nodes() {
		n := c.Node(i)
		if n.Broker() == nil || !n.Status().Serving {
			continue
		}
		sums := inventory.Of(n.Broker()).Checksums()
		if last != nil && !maps.Equal(last, sums) {
			return fmt.Errorf("the nodes differ:\n%s has %v\n%s has %v", lastName, last, n.Name, sums)
		}
		last, lastName = sums, n.Name
	}
	return nil
}

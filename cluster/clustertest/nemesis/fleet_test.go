//go:build integration

package nemesis_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// devicesPerNode is so many that further faults meet a successor which is still restoring sessions
// in the background.
const devicesPerNode = 400

// hasFleet reports whether a run has offline devices. The checker of presence would not know them.
func (h topology) hasFleet(seed uint64) bool { return !h.hasPresence(seed) }

// servers returns the nodes that serve clients. witness is the number of that node, or -1.
func servers(c *clustertest.Cluster, witness int) (list []int) {
	for i := range c.Nodes() {
		if n := c.Node(i); n.Broker() != nil && n.Status().Serving && i != witness {
			list = append(list, i)
		}
	}
	return list
}

// leaveFleet creates the sessions of offline devices, each with a message. After the run, check
// sends them another one, and lets some return.
func leaveFleet(t *testing.T, c *clustertest.Cluster, witness int) (check func()) {
	t.Helper()
	devices := devicesPerNode * len(servers(c, witness))
	each := func(step int, fn func(name string, node int)) {
		nodes := servers(c, witness)
		var wg sync.WaitGroup
		for i := 0; i < devices; i += step {
			wg.Go(func() { fn(fmt.Sprint("fleet-", i), nodes[i%len(nodes)]) })
		}
		wg.Wait()
	}
	broadcast := func(payload string) {
		backend := mqtt.Connect(t, c, servers(c, witness)[0], "fleet-backend", mqtt.Clean)
		require.Equal(t, packets.Success, backend.Publish(1, "$fleet/all", payload))
		backend.Disconnect()
	}
	each(1, func(name string, node int) {
		device := mqtt.Connect(t, c, node, name, mqtt.Expiry(1<<20))
		device.Subscribe(1, "$fleet/all", "$fleet/"+name+"/#")
		device.Disconnect()
	})
	broadcast("before")
	return func() {
		broadcast("after")
		each(7, func(name string, node int) {
			device := mqtt.Connect(t, c, node, name, mqtt.Expiry(1<<20))
			require.Equal(t, "before", string(device.Receive().Payload), name)
			require.Equal(t, "after", string(device.Receive().Payload), name)
		})
	}
}

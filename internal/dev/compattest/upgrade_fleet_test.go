//go:build integration

package compattest_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// TestUpgradeWithAFleet replaces the nodes one by one while offline devices get messages for all,
// and takes the first node back once. Then the new version stops a node and restarts all, so that
// it reads what both have stored.
func TestUpgradeWithAFleet(t *testing.T) {
	releases := compattest.Releases()
	released, current := buildRelease(t, releases[len(releases)-1]), build(t, "../../..")

	const devices, together = 3000, 50
	eachDevice := func(fn func(i int, id string)) {
		var wg sync.WaitGroup
		for first := range together {
			wg.Go(func() {
				for i := first; i < devices; i += together {
					fn(i, fmt.Sprint("device-", i))
				}
			})
		}
		wg.Wait()
	}
	run := func(t *testing.T, flags ...string) {
		t.Helper()
		c := startProcesses(t, released, flags)
		eachDevice(func(i int, id string) {
			device := c.client(t, i%3, id, false)
			device.Subscribe(1, "all", id+"/#")
			device.Disconnect()
		})
		sent := 0
		broadcast := func(node int) {
			pub := c.client(t, node, fmt.Sprint("publisher", sent), false)
			for end := sent + 2; sent < end; sent++ {
				send(t, pub, 1, "all", fmt.Sprint(sent))
			}
			pub.Disconnect()
		}
		broadcast(0)
		for _, step := range rollSteps(released, current) {
			c.Stop(step.node)
			broadcast((step.node + 1) % 3)
			c.nodes[step.node].start(t, step.program)
			c.AwaitServing(step.node)
			broadcast(step.node)
		}
		c.replaceAll(current)
		broadcast(0)
		eachDevice(func(i int, id string) {
			device := c.client(t, i%3, id, true)
			for n := range sent {
				device.ExpectPublish("all", fmt.Sprint(n))
			}
			device.Disconnect()
		})
	}
	t.Run("log", func(t *testing.T) { run(t) })
	t.Run("snapshots", func(t *testing.T) { run(t, "-raft-snapshot-bytes", "262144") })
	t.Run("Redis", func(t *testing.T) {
		run(t, "-storage", "redis://"+testservers.Redis(t).Addr())
	})
}

//go:build integration

package compattest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// TestUpgradeWithBacklogs replaces three processes of the latest release one by one, while queues
// wait on their disks or in Redis and grow. The queues are large enough to leave memory with the
// default settings.
func TestUpgradeWithBacklogs(t *testing.T) {
	releases := compattest.Releases()
	released, current := buildRelease(t, releases[len(releases)-1]), build(t, "../../..")

	const first, later = 600, 50 // messages before the upgrade, and while each node is away
	payload := func(i int) string { return fmt.Sprint(i, strings.Repeat(".", 60<<10)) }
	run := func(t *testing.T, flags ...string) {
		t.Helper()
		c := startProcesses(t, released, flags)
		filters := []string{"backlog", "backlog", "$share/workers/backlog"}
		for node, filter := range filters {
			sub := c.client(t, node, fmt.Sprint("away", node), false)
			sub.Subscribe(packets.QoS(1+node/2), filter)
			sub.Disconnect()
		}
		sent := 0
		grow := func(node, n int) {
			pub := c.client(t, node, fmt.Sprint("publisher", sent), false)
			for end := sent + n; sent < end; sent++ {
				send(t, pub, 2, "backlog", payload(sent))
			}
			pub.Disconnect()
		}
		grow(0, first)
		for node := range c.nodes {
			c.Stop(node)
			grow((node+1)%3, later)
			c.nodes[node].start(t, current)
			c.AwaitServing(node)
		}
		grow(0, later)
		for node := range filters {
			sub := c.client(t, node, fmt.Sprint("away", node), true)
			for i := range sent {
				sub.ExpectPublish("backlog", payload(i))
			}
			sub.ExpectQuiet()
		}
	}
	t.Run("log", func(t *testing.T) { run(t) })
	t.Run("Redis", func(t *testing.T) {
		run(t, "-storage", "redis://"+testservers.Redis(t).Addr())
	})
}

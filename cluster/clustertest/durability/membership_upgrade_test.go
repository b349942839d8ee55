//go:build integration

package durability_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// said is a log handler that records all messages.
type said struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (s *said) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.Write(p)
}

// count returns the number of messages that contain all words.
func (s *said) count(words ...string) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
lines:
	for line := range strings.Lines(s.buf.String()) {
		for _, w := range words {
			if !strings.Contains(line, w) {
				continue lines
			}
		}
		n++
	}
	return n
}

// Guarantee 10: the nodes are replaced by nodes of the next version, one after another, under load.
// The level of the cluster increases when the last node was upgraded, and not before. No message is
// lost, and no QoS 2 message is delivered twice.
func TestRollingUpgrade(t *testing.T) {
	const old = release.FormatLevel - 1
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		l := startLoad(t, c, longtest.Or(t, 200*time.Millisecond, 50*time.Millisecond))
		for i := range c.Nodes() {
			time.Sleep(2 * time.Second)
			for k := range c.Nodes() {
				require.Equal(t, old, c.Node(k).Status().Level)
			}
			c.Stop(i)
			// All running nodes may be new. The level still waits for the one that is down.
			time.Sleep(2 * time.Second)
			require.Equal(t, old, c.Node((i+1)%3).Status().Level)
			c.Upgrade(i, old, release.FormatLevel)
			c.Restart(i)
		}
		for i := range c.Nodes() {
			eventually(t, 5*time.Second, "the next level", func() bool {
				return c.Node(i).Status().Level == release.FormatLevel
			})
		}
		time.Sleep(3 * time.Second) // a snapshot is among what is of the next level now
		c.Stop(0)
		c.Restart(0)
		time.Sleep(2 * time.Second)
		l.end()
	}, clustertest.WithConfig(func(_ int, c *cluster.Config) { c.SnapshotEntries = 200 }),
		clustertest.WithLevels(func(int) (int, int) { return 1, old }))
}

// The first node comes up while it still adds the second one, which is far away and has an earlier
// version. The level must not rise above that of the second node.
func TestLevelWaitsForANodeThatIsBeingAdded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 0, clustertest.WithLevels(func(i int) (int, int) {
			return release.FormatLevel - 1, release.FormatLevel - i
		}))
		first := c.AddStopped()
		second := c.AddStopped()
		c.StartAgain(first)
		c.StartAgain(second)
		c.Network().SetDelay(c.Node(first).Host(), c.Node(second).Host(), 100*time.Millisecond)
		c.AwaitServing(second)
		eventually(t, 5*time.Second, "the level of the second node", func() bool {
			return c.Node(first).Status().Level == release.FormatLevel-1
		})
	})
}

// A node whose version does not support the level of the cluster is refused, and both log this. It
// may be a new node, or one that has returned to an older version. With a suitable version it is
// accepted.
func TestTooOldNodeIsRefused(t *testing.T) {
	const newest = release.FormatLevel
	for name, late := range map[string]func(c *clustertest.Cluster) int{
		"a new one": func(c *clustertest.Cluster) int { return c.AddStopped() },
		"a downgraded one": func(c *clustertest.Cluster) int {
			c.Stop(2)
			return 2
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := new(said)
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				for i := range 3 {
					c.Stop(i)
					c.Upgrade(i, 1, newest)
					c.Restart(i)
				}
				eventually(t, 5*time.Second, "the next level", func() bool {
					return c.Node(0).Status().Level == newest
				})
				sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(600))
				sub.Subscribe(1, "t")
				node := late(c)
				c.Upgrade(node, 1, newest-1)
				c.StartAgain(node)
				pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
				for _, p := range mqtt.Numbered(20) {
					require.Equal(t, packets.Success, pub.Publish(1, "t", p))
					time.Sleep(time.Second)
				}
				require.False(t, c.Node(node).Status().Serving)
				said := s.count("ERROR", fmt.Sprint("supports=1-", newest-1), "node="+c.Node(node).Name, "this ")
				require.Equal(t, 1, said, "the node says so once: %s", s.buf.String())
				c.Stop(node)
				c.Upgrade(node, 1, newest)
				c.Restart(node)
				require.Equal(t, packets.Success, mqtt.Connect(t, c, node, "other",
					mqtt.Clean).Publish(1, "t", "from there"))
				for _, p := range append(mqtt.Numbered(20), "from there") {
					require.Equal(t, p, string(sub.Receive().Payload))
				}
			}, clustertest.WithDisk(), clustertest.WithLogger(slog.New(slog.NewTextHandler(s,
				nil))))
			if name == "a new one" {
				require.Equal(t, 1, s.count("ERROR", "a node is refused, because its version", "node=c04"),
					"its cluster says so once")
			}
		})
	}
}

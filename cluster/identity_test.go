package cluster

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// Two clusters that were created separately do not merge, and do not overwrite each other's log.
func TestTwoClustersStayApart(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.net.Host("c01")
		w.net.Host("c02")
		said := new(lines)
		w.tune = func(c *Config) {
			c.Bootstrap = true
			c.Logger = slog.New(said)
		}
		w.net.Partition([]string{"c01"}, []string{"c02"})
		w.start("c01")
		w.start("c02")
		eventually(t, 20*time.Second, "both began", func() bool {
			return w.nodes["c01"].Serving() && w.nodes["c02"].Serving()
		})
		w.propose("c01", 5)
		w.propose("c02", 7)
		w.net.Heal()
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.Equal(t, 2, said.count("ERROR two clusters see each other"), "each says so")
		require.Equal(t, 1, said.count("keep this cluster, which has more"))
		require.Equal(t, 1, said.count("keep the cluster of node c02, since this one has less"))
		require.Equal(t, 2, said.count("If both are wanted, delete nothing"))
		w.propose("c01", 1)
		w.propose("c02", 1)
		require.Len(t, w.nodes["c01"].machine.log(), 6)
		require.Len(t, w.nodes["c02"].machine.log(), 8)
		require.Len(t, w.nodes["c01"].Status().Nodes, 1)
		require.Empty(t, falseEdges(w.nodes["c01"].machine))
	})
}

// If a new empty node has created a second cluster, both clusters log that the larger one should be
// kept. The new node may have the name of a member that has returned without data.
func TestTheLargerClusterIsKept(t *testing.T) {
	for _, name := range longtest.Some(t, 1, []string{"c01", "c09"}) {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				three, other := new(lines), new(lines)
				w.tune = func(c *Config) { c.Logger = slog.New(three) }
				for _, n := range []string{"c01", "c02", "c03"} {
					w.start(n)
				}
				w.formed("c01", "c02", "c03")
				w.propose("c02", 20)
				if name == "c01" {
					w.kill("c01")
					time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
				}
				w.tune = func(c *Config) {
					c.Logger = slog.New(other)
					c.Bootstrap = true
				}
				w.net.Host(name)
				w.net.Isolate(name)
				w.start(name)
				eventually(t, time.Minute, "it has begun a second cluster", func() bool {
					return w.nodes[name].Serving()
				})
				w.propose(name, 100) // many entries are not many voters
				w.net.Heal()
				time.Sleep(longtest.Or(t, 40*time.Second, 2*time.Minute))
				require.Equal(t, 1, three.count("keep this cluster, which has more"))
				require.Zero(t, three.count("keep the cluster of"))
				require.Zero(t, other.count("keep this cluster"))
				require.Positive(t, other.count("keep the cluster of node c0"))
				require.Positive(t, other.count("stop the nodes of this cluster, ["+name+"]"))
			})
		})
	}
}

// If several nodes have Bootstrap and see each other, they create one cluster.
func TestAllMayBootstrap(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.tune = func(c *Config) { c.Bootstrap = true }
		names := []string{"c01", "c02", "c03"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		w.propose("c03", 3)
		require.Len(t, w.converge(names...), 3)
	})
}

package cluster

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// expecting sets ExpectNodes on all nodes, and lets them find each other.
func expecting(w *world, n int) {
	w.tune = func(c *Config) {
		c.Bootstrap = false
		c.ExpectNodes = n
		c.Join = []string{"c01:7946", "c02:7946", "c03:7946", "c04:7946", "c05:7946"}
	}
	for _, name := range []string{"c01", "c02", "c03", "c04", "c05"} {
		w.net.Host(name)
	}
}

// With ExpectNodes, all nodes are equal. Fewer nodes create no cluster. As soon as there are
// enough, they create it together, and all of them are voters.
func TestBeginWhenAllAreThere(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		expecting(w, 3)
		w.start("c03")
		w.start("c02")
		time.Sleep(longtest.Or(t, time.Minute, 10*time.Minute))
		require.Empty(t, w.nodes["c03"].Status().Nodes)
		w.start("c05")
		began := time.Now()
		w.formed("c02", "c03", "c05")
		t.Log("begun after", time.Since(began))
		require.Less(t, time.Since(began), 8*time.Second)
		require.Equal(t, []string{"c02", "c03", "c05"}, w.nodes["c05"].Status().Voters)
		w.propose("c05", 3)
		w.start("c01") // its name comes first, and it begins nothing: there is a cluster
		w.formed("c01", "c02", "c03", "c05")
		require.Len(t, w.converge("c01", "c02"), 3)
	})
}

// However many nodes there are, and whichever of them see each other first, they create one
// cluster.
func TestOneClusterIsBegun(t *testing.T) {
	all := []string{"c01", "c02", "c03", "c04", "c05"}
	for name, groups := range longtest.SomeOf(t, 1, map[string][][]string{
		"all at once": {all},
		"two apart":   {{"c01", "c02"}, {"c03", "c04", "c05"}},
		"in pairs":    {{"c01", "c02"}, {"c03", "c04"}, {"c05"}},
	}) {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				expecting(w, 3)
				w.net.Partition(groups...)
				for _, name := range all {
					w.start(name)
				}
				time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
				w.net.Heal()
				w.formed(all...)
				w.propose("c01", 2)
				w.propose("c04", 2)
				require.Len(t, w.converge(all...), 4)
				require.Len(t, w.nodes["c01"].Status().Voters, 5)
			})
		})
	}
}

// A node with data does not create a second cluster, and neither do the others without it.
func TestDataIsNotBegunAnew(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		onDisk(t, w)
		disk := w.tune
		expecting(w, 3)
		expect := w.tune
		w.tune = func(c *Config) { disk(c); expect(c) }
		names := []string{"c01", "c02", "c03"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		w.propose("c01", 20)
		w.converge(names...)
		for _, n := range w.nodes {
			w.net.Kill(n.name)
		}
		w.stopAll()
		clear(w.nodes)
		w.start("c03") // the others have lost theirs
		w.tune = func(c *Config) { expect(c) }
		w.start("c01")
		w.start("c02")
		w.formed(names...)
		require.Len(t, w.converge(names...), 20)
	})
}

// Nodes with different values of ExpectNodes create no cluster, and log the reason.
func TestDifferentExpectations(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		said := new(lines)
		expecting(w, 3)
		expect := w.tune
		w.tune = func(c *Config) {
			expect(c)
			c.Logger = slog.New(said)
			if c.Name == "c02" {
				c.ExpectNodes = 2
			}
		}
		for _, name := range []string{"c01", "c02", "c03"} {
			w.start(name)
		}
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.Empty(t, w.nodes["c01"].Status().Nodes)
		require.Positive(t, said.count("ERROR the nodes have different values of ExpectNodes"))
	})
}

// The nodes may be far from each other. One answer after another would take too long for five.
func TestDistantNodesBegin(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		expecting(w, 5)
		names := []string{"c01", "c02", "c03", "c04", "c05"}
		for _, a := range names {
			for _, b := range names {
				if a != b {
					w.net.SetDelay(a, b, 40*time.Millisecond)
				}
			}
		}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
	})
}

// A node that may not create a cluster says why, and still joins one.
func TestMayCreate(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		expecting(w, 2)
		expects := w.tune
		w.tune = func(c *Config) {
			expects(c)
			if c.Name == "c05" {
				c.MayCreate = func() error { return errors.New("there is older data") }
			}
		}
		w.start("c01")
		w.start("c05")
		time.Sleep(20 * time.Second)
		require.Empty(t, w.nodes["c01"].Status().Nodes)
		require.Contains(t, w.nodes["c05"].Status().Reason, "there is older data")
		w.start("c02")
		w.formed("c01", "c02", "c05")
	})
}

package cluster

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/format"
)

// speaking is the network of a node whose program speaks certain levels.
type speaking struct {
	*memnet.Host
	levels format.Levels
}

func (s speaking) Levels() format.Levels { return s.levels }

// An application that finds a snapshot of a later level than it speaks does not start, and says
// why.
func TestSnapshotOfALaterLevel(t *testing.T) {
	later := format.OwnLevels().Newest + 1
	bubble(t, func(t *testing.T, w *world) {
		onDisk(t, w)
		disk := w.tune
		w.tune = func(c *Config) {
			disk(c)
			c.Network = speaking{w.net.Host(c.Name), format.Levels{Oldest: 1, Newest: later}}
		}
		n := w.start("c01")
		eventually(t, time.Minute, "the next level", func() bool { return n.Status().Level == later })
		w.propose("c01", 100)
		time.Sleep(3 * time.Second) // a snapshot
		n.stop(t)
		delete(w.nodes, "c01")
		cfg := n.cfg
		cfg.Network = speaking{w.net.Host("c01"), format.OwnLevels()}
		old := New(cfg)
		self, err := old.Self()
		require.NoError(t, err)
		err = old.Start(t.Context(), self, newMachine())
		require.ErrorContains(t, err,
			fmt.Sprintf("does not speak the level of the cluster, %d: it speaks %v", later, format.OwnLevels()))
		require.NoError(t, old.Close())
	})
}

// levelReader notes the format level that a state machine finds while it is restored.
type levelReader struct {
	*machine
	cluster *Cluster
	level   int
}

func (m *levelReader) Restore(r io.Reader) error {
	m.level = m.cluster.FormatLevel()
	return m.machine.Restore(r)
}

// The effect of an entry may depend on the level, and Start applies entries before it returns.
func TestLevelFollowsTheLogDuringStart(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		onDisk(t, w)
		n := w.start("c01")
		eventually(t, time.Minute, "the level", func() bool { return n.FormatLevel() == format.OwnLevels().Newest })
		w.propose("c01", 100)
		time.Sleep(3 * time.Second) // a snapshot
		n.stop(t)
		delete(w.nodes, "c01")
		m := &levelReader{machine: newMachine(), cluster: New(n.cfg)}
		self, err := m.cluster.Self()
		require.NoError(t, err)
		require.NoError(t, m.cluster.Start(t.Context(), self, m))
		require.NoError(t, m.cluster.Close())
		require.Equal(t, format.OwnLevels().Newest, m.level)
	})
}

package cluster

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// After a snapshot, the log keeps only a few entries if they are large. Otherwise 64 messages of
// 50 MB would stay in the memory of all nodes.
func TestLogKeepsFewLargeCommands(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	bubble(t, func(t *testing.T, w *world) {
		const size = 256 << 10
		w.tune = func(c *Config) { c.SnapshotBytes = size }
		n := w.start("c01")
		w.formed("c01")
		heap := func() int64 {
			n.machine.locked(func() { n.machine.commands = nil })
			return alone.Heap(t)
		}
		before := heap()
		for range 100 {
			_, err := n.Propose(t.Context(), bytes.Repeat([]byte("x"), size))
			require.NoError(t, err)
		}
		heap()
		time.Sleep(5 * time.Second) // a snapshot is taken
		_, err := n.Propose(t.Context(), bytes.Repeat([]byte("x"), size))
		require.NoError(t, err)
		time.Sleep(5 * time.Second)
		require.Less(t, heap(), before+8*size)
	})
}

// A snapshot is also taken if the last entry of the log is a change of raft's configuration, and
// nothing follows. Otherwise each attempt would fail, and log an error.
func TestSnapshotAfterANodeHasLeft(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		said := new(lines)
		w.tune = func(c *Config) {
			c.SnapshotEntries = 50
			c.Logger = slog.New(said)
		}
		for _, name := range []string{"c01", "c02", "c03"} {
			w.start(name)
		}
		w.formed("c01", "c02", "c03")
		w.propose("c01", 60)
		w.nodes["c03"].LeaveOnClose()
		w.nodes["c03"].stop(t)
		delete(w.nodes, "c03")
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		require.Empty(t, said.all)
	})
}

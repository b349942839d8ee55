package cluster

import (
	"context"
	"encoding/binary"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/format"
)

// Two nodes join while the removal of a voter is not committed yet, so that no other change is
// possible. Only one of them replaces the voter.
func TestNoMoreVotersThanMay(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.tune = func(c *Config) { c.Voters = 3 }
		names := []string{"c01", "c02", "c03", "c04", "c05"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		leader := w.leader()
		voters := leader.Status().Voters
		require.Len(t, voters, 3)
		voters = slices.DeleteFunc(voters, func(name string) bool { return name == leader.name })
		gone, slow := voters[0], voters[1]
		w.nodes[gone].stop(t)
		delete(w.nodes, gone)
		time.Sleep(time.Second) // the gossip that it has left gets around
		w.net.SetDelay(slow, leader.name, 200*time.Millisecond)

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var wg sync.WaitGroup
		wg.Go(func() { assert.NoError(t, leader.Remove(ctx, gone)) })
		for name, n := range w.nodes {
			if name == leader.name || name == slow {
				continue
			}
			wg.Go(func() {
				time.Sleep(50 * time.Millisecond)
				const nodeUp = 2
				request := format.AppendNode(binary.AppendUvarint([]byte{1, nodeUp}, 1<<40),
					runningOf(n.Cluster).self)
				_, err := runningOf(leader.Cluster).log.Control(ctx, name, request)
				assert.NoError(t, err)
			})
		}
		wg.Wait()
		require.Len(t, leader.Status().Voters, 3)
	})
}

// One of three nodes is lost, and another one is told to leave permanently. The last one could not
// go on alone, so the other one keeps its vote, and its error says what to do. The cluster works
// again as soon as that node is back.
func TestNodeThatIsNeededDoesNotLeaveForGood(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		onDisk(t, w)
		names := []string{"c01", "c02", "c03"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		w.kill("c03")
		w.formed("c01", "c02")
		c02 := w.nodes["c02"]
		c02.LeaveOnClose()
		require.ErrorContains(t, c02.Close(), "no majority while [c03] are offline")
		c02.cancel()
		require.NoError(t, <-c02.done)
		w.start("c02")
		w.formed("c01", "c02")
		// As the error says, the lost node is removed first.
		require.NoError(t, w.nodes["c01"].Remove(t.Context(), "c03"))
		c02 = w.nodes["c02"]
		c02.LeaveOnClose()
		c02.stop(t)
		delete(w.nodes, "c02")
		w.formed("c01")
		w.propose("c01", 1)
	})
}

// A node that ends by its own will says whether it restarts or leaves.
func TestNodeSaysWhetherItRestartsOrLeaves(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		said := withInfo{new(lines)}
		w.tune = func(c *Config) { c.Logger = slog.New(said) }
		for _, name := range []string{"c01", "c02", "c03"} {
			w.start(name)
		}
		w.formed("c01", "c02", "c03")
		w.nodes["c03"].LeaveOnClose()
		for _, name := range []string{"c03", "c02"} {
			w.nodes[name].stop(t)
			delete(w.nodes, name)
		}
		require.Equal(t, 1, said.count("has left permanently"))
		require.Equal(t, 1, said.count("has left permanently node=c03"))
		require.Equal(t, 1, said.count("stops for a restart"))
		require.Equal(t, 1, said.count("stays a member of the cluster node=c02"))
	})
}

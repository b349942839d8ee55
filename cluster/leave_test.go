package cluster

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// startNodes forms a cluster, and returns the names of its nodes with the leader first.
func (w *world) startNodes(count int) (names []string) {
	for i := range count {
		names = append(names, w.start(fmt.Sprintf("c%02d", i+1)).name)
	}
	w.formed(names...)
	i := slices.Index(names, w.leader().name)
	names[0], names[i] = names[i], names[0]
	return names
}

// leaveAtOnce makes nodes leave for good at the same moment.
func (w *world) leaveAtOnce(names []string) {
	var wg sync.WaitGroup
	for _, name := range names {
		n := w.nodes[name]
		delete(w.nodes, name)
		wg.Go(func() {
			n.LeaveOnClose()
			err := n.Close()
			n.cancel()
			<-n.done //nolint:errcheck // only the end matters
			w.net.Kill(name)
			assert.NoError(w.t, err, name)
		})
	}
	wg.Wait()
}

func TestNodesLeaveAtOnce(t *testing.T) {
	delays := []time.Duration{250 * time.Microsecond, 0, 3 * time.Millisecond, 20 * time.Millisecond}
	for _, tt := range []struct {
		name          string
		nodes, voters int
		from, to      int // these leave; the leader is 0
	}{
		{"two followers of three", 3, 5, 1, 3},
		{"the leader and a follower", 3, 5, 0, 2},
		{"all three", 3, 5, 0, 3},
		{"four of five with the leader", 5, 5, 0, 4},
		{"all voters and spares", 5, 3, 0, 5},
		{"the only voter", 2, 1, 0, 1},
		{"the only node", 1, 5, 0, 1},
	} {
		for _, delay := range delays[:longtest.Or(t, 1, len(delays))] {
			t.Run(fmt.Sprint(tt.name, ", ", delay), func(t *testing.T) {
				bubble(t, func(t *testing.T, w *world) {
					w.tune = func(c *Config) { c.Voters = tt.voters }
					names := w.startNodes(tt.nodes)
					for _, from := range names {
						for _, to := range names {
							w.net.SetDelay(from, to, delay)
						}
					}
					w.leaveAtOnce(names[tt.from:tt.to])
					for name, n := range w.nodes {
						w.formed(name)
						require.Len(t, n.Report().Nodes, 1)
						w.propose(name, 1)
						n.machine.locked(func() {
							assert.Len(t, n.machine.edges, 1, "it has kept its lease")
						})
					}
				})
			})
		}
	}
}

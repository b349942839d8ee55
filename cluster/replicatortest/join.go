package replicatortest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// testJoin adds a third and a fourth node to a running cluster.
func testJoin(t *testing.T, clusters []shoal.Cluster) {
	unwelcome, err := clusters[3].Self()
	if err != nil {
		t.Fatalf("Self: %v", err)
	}
	var all []*node
	add := func() *node {
		m := newMachine()
		m.refuses = unwelcome.Name
		all = append(all, startNode(t, clusters[len(all)], m))
		return all[len(all)-1]
	}
	first, second := add(), add()
	if !within(timeLimit, func() bool { return first.Serving() && second.Serving() }) {
		t.Skip("two of four nodes form no cluster, so Snapshot, Restore and Admits are not tested")
	}
	fillLog(t, first)
	late := add()
	t.Run("Snapshot", func(t *testing.T) { testSnapshot(t, first, late) })
	add()
	t.Run("Admits", func(t *testing.T) { testAdmits(t, all, unwelcome.Name) })
	reportBroken(t, all)
}

// A Replicator that compacts its log must do so within these commands, which have 128 MiB.
const (
	fillRounds   = 128
	fillCommands = 256 // in each round
	fillBytes    = 4 << 10
)

// fillLog proposes all these commands. A first snapshot is not enough, since a log may keep many
// entries that a snapshot has too.
func fillLog(t *testing.T, n *node) {
	padding := strings.Repeat(pad, fillBytes)
	for round := range fillRounds {
		var wg sync.WaitGroup
		wg.Add(fillCommands)
		for i := range fillCommands {
			cmd := fmt.Appendf(nil, "fill %d %d%s", round, i, padding)
			n.ProposeAsync(cmd, func(any, error) { wg.Done() })
		}
		soon(t, "what was proposed", func(context.Context) { wg.Wait() })
		time.Sleep(30 * time.Millisecond) // a timer may be what starts a snapshot
	}
}

// A node that joins late gets the same state, from a snapshot or from the whole log.
func testSnapshot(t *testing.T, first, late *node) {
	until(t, "node "+late.name+" serves, which has joined late", late.Serving)
	if got, want := late.commands("fill"), first.commands("fill"); !slices.Equal(got, want) {
		t.Fatalf("node %s serves with %d commands that differ from the %d of node %s", late.name,
			len(got), len(want), first.name)
	}
	var restores int
	late.machine.read(func() { restores = late.machine.restores })
	self, _ := first.Self() // it has worked before
	switch {
	case restores > 0:
	case self.Attributes[clusterapi.AttributeLevels] != "" && first.machine.countSnapshots() == 0:
		t.Error("package cluster has got no snapshot: a wrapper does not pass Snapshot on, or " +
			"Config.SnapshotBytes is too large for this test")
	default:
		t.Skip("the new node got the whole log, so Snapshot and Restore are not tested")
	}
}

// A node that the state machine does not admit never becomes a member.
func testAdmits(t *testing.T, all []*node, unwelcome string) {
	onAny := func(holds func(*machine) bool) func() bool {
		return func() bool {
			return slices.ContainsFunc(all, func(n *node) (is bool) {
				n.machine.read(func() { is = holds(n.machine) })
				return is
			})
		}
	}
	isUp := func(m *machine) bool { return slices.Contains(m.state.Up, unwelcome) }
	until(t, "Admits is called for a new node", onAny(func(m *machine) bool {
		return m.asked[unwelcome] || isUp(m)
	}))
	if within(2*time.Second, onAny(isUp)) {
		t.Errorf("NodeUp was called for node %s, for which Admits returns an error", unwelcome)
	}
}

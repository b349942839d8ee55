package replicatortest

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
)

// optional returns an optional interface of a node, or skips the test.
func optional[T any](t *testing.T, n *node, without string) T {
	t.Helper()
	v, ok := n.Cluster.(T)
	if !ok {
		t.Skip("not implemented: " + without)
	}
	return v
}

// isListed reports whether a report has a node.
func isListed(r shoal.Reporter, name string) bool {
	return slices.ContainsFunc(r.Report().Nodes, func(n shoal.NodeReport) bool {
		return n.Node.Name == name
	})
}

func testReporter(t *testing.T, all []*node) {
	const without = "the status shows no leader, and failovers of large fleets are slow"
	first := optional[shoal.Reporter](t, all[0], without)
	for _, n := range all {
		r := optional[shoal.Reporter](t, n, without)
		if level := r.FormatLevel(); level < 1 {
			t.Fatalf("FormatLevel returns %d, and must be at least 1", level)
		}
		until(t, "all nodes have the same FormatLevel", func() bool {
			return r.FormatLevel() == first.FormatLevel()
		})
		until(t, "Report lists node "+n.name, func() bool { return isListed(first, n.name) })
	}
}

func testTimekeeper(t *testing.T, all []*node) {
	const without = "the clocks of all nodes must be synchronised"
	first := optional[shoal.Timekeeper](t, all[0], without)
	for _, n := range all {
		before := first.Now()
		now := optional[shoal.Timekeeper](t, n, without).Now()
		if now.Before(before.Add(-time.Second)) || now.After(first.Now().Add(time.Second)) {
			t.Fatalf("Now is %v on node %s, and %v on node %s", before, all[0].name, now, n.name)
		}
		until(t, "Now advances", func() bool { return first.Now().After(before) })
	}
}

// A large command within the limit is accepted.
func testCommandLimiter(t *testing.T, all []*node) {
	most := optional[shoal.CommandLimiter](t, all[0], "commands may have any size").MaxCommand()
	if most <= 0 {
		t.Fatalf("MaxCommand returns %d", most)
	}
	cmd := bytes.Repeat([]byte(pad), min(most, 4<<20))
	soon(t, "Propose", func(ctx context.Context) {
		if _, err := all[0].Propose(ctx, cmd); err != nil {
			t.Errorf("MaxCommand returns %d, and a command of %d bytes fails: %v", most, len(cmd), err)
		}
	})
}

func testYielder(t *testing.T, all []*node) {
	for _, n := range all {
		y := optional[shoal.Yielder](t, n, "the others elect a leader when the leader stops")
		soon(t, "Yield", func(ctx context.Context) {
			if err := y.Yield(ctx); err != nil {
				t.Errorf("node %s: Yield: %v", n.name, err)
			}
		})
		if r, ok := n.Cluster.(shoal.Reporter); ok {
			until(t, "another node leads after Yield", func() bool { return r.Report().Leader != n.name })
		}
	}
}

// testNodeRemover removes the node that has left in testLeave.
func testNodeRemover(t *testing.T, all []*node) {
	remover := optional[shoal.NodeRemover](t, all[0], "Broker.RemoveNode does not work")
	gone := all[2]
	gone.stop()
	soon(t, "Remove", func(ctx context.Context) {
		if err := remover.Remove(ctx, gone.name); err != nil {
			t.Errorf("Remove: %v", err)
		}
	})
	if r, ok := all[0].Cluster.(shoal.Reporter); ok {
		until(t, "Report omits a removed node", func() bool { return !isListed(r, gone.name) })
	}
}

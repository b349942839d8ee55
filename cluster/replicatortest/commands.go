package replicatortest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// count is the number of commands, or batches, that each node sends.
const count = 200

// commands returns the commands with a prefix that the node has applied.
func (n *node) commands(prefix string) (found []string) {
	n.machine.read(func() {
		for _, c := range n.machine.state.Commands {
			if _, cmd, _ := strings.Cut(c, ":"); strings.HasPrefix(cmd, prefix) {
				found = append(found, c)
			}
		}
	})
	return found
}

// All nodes propose commands at the same time. Every node applies each command once and in the same
// order, which includes the order of each node's proposals.
func testOrder(t *testing.T, all []*node) {
	var wg sync.WaitGroup
	for _, n := range all {
		wg.Add(count)
		for i := range count {
			cmd := fmt.Sprintf("order %03d", i)
			done := func(got any, err error) {
				defer wg.Done()
				if err != nil || got != result(n.name, cmd) {
					t.Errorf("node %s proposed %q and got %v, %v, instead of what Apply returned",
						n.name, cmd, got, err)
				}
			}
			if i%50 == 49 {
				got, err := n.Propose(t.Context(), []byte(cmd))
				done(got, err)
				continue
			}
			n.ProposeAsync([]byte(cmd), done)
		}
	}
	soon(t, "what was proposed", func(context.Context) { wg.Wait() })
	for _, n := range all {
		until(t, "node "+n.name+" has applied every command",
			func() bool { return len(n.commands("order")) >= len(all)*count })
	}
	first := all[0].commands("order")
	for _, n := range all {
		applied := n.commands("order")
		if !slices.Equal(first, applied) {
			t.Errorf("nodes %s and %s have applied commands in different orders, or not each once",
				all[0].name, n.name)
		}
		own := slices.DeleteFunc(slices.Clone(first), func(c string) bool {
			return !strings.HasPrefix(c, n.name+":")
		})
		if len(own) != count || !slices.IsSorted(own) {
			t.Errorf("the %d commands of node %s were applied as %d, or not in their order", count,
				n.name, len(own))
		}
	}
}

func testStable(t *testing.T, all []*node) {
	done := make(chan error, 1)
	all[1].ProposeStable([]byte("stable"), func(got any, err error) {
		if err == nil && got != result(all[1].name, "stable") {
			err = fmt.Errorf("the result is %v, instead of what Apply returned", got)
		}
		done <- err
	})
	select {
	case err := <-done:
		if err != nil {
			t.Errorf("ProposeStable: %v", err)
		}
	case <-time.After(timeLimit):
		t.Error("ProposeStable does not call done")
	}
	all[1].ProposeStable([]byte("stable, and nobody asks"), nil)
	all[1].ProposeAsync([]byte("and nobody asks"), nil)
}

// After a Barrier, all nodes have applied the earlier commands, even if one is slow.
func testBarrier(t *testing.T, all []*node) {
	for _, n := range all[1:] {
		n.machine.read(func() { n.machine.slow = 20 * time.Millisecond })
	}
	defer func() {
		for _, n := range all[1:] {
			n.machine.read(func() { n.machine.slow = 0 })
		}
	}()
	for i := range 5 {
		cmd := fmt.Sprintf("barrier %d", i)
		if _, err := all[0].Propose(t.Context(), []byte(cmd)); err != nil {
			t.Fatalf("Propose: %v", err)
		}
		soon(t, "Barrier", func(ctx context.Context) {
			if err := all[0].Barrier(ctx); err != nil {
				t.Errorf("Barrier: %v", err)
			}
		})
		for _, n := range all {
			if len(n.commands(cmd)) == 0 {
				t.Errorf("Barrier returned before node %s had applied what node %s had", n.name,
					all[0].name)
			}
		}
	}
}

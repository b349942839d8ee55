package replicatortest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
)

// timeLimit is the time limit for everything that the cluster does.
const timeLimit = 20 * time.Second

// Run tests a Replicator. The function clusters returns the given number of nodes of a new
// cluster, as [shoal.WithCluster] takes them. Run starts and closes them. It calls clusters
// several times.
//
// The subtests cover the order and the results of commands, barriers, messages and calls
// between nodes, nodes that join late, are refused or leave, and the optional interfaces. They do
// not cover crashes, partitions and disk failures. Use the network and the disks of package
// clustertest for those.
//
// A subtest that is skipped says what was not tested. For snapshots, the first two of four nodes
// must form a cluster, and compact their logs within 32,768 commands of 4 KiB.
func Run(t *testing.T, clusters func(t *testing.T, nodes int) []shoal.Cluster) {
	t.Run("BeforeStart", func(t *testing.T) { testBeforeStart(t, clusters(t, 1)[0]) })
	t.Run("Cluster", func(t *testing.T) {
		all := start(t, clusters(t, 3))
		for _, c := range []struct {
			name string
			run  func(*testing.T, []*node)
		}{
			{"Members", testMembers},
			{"Order", testOrder},
			{"Stable", testStable},
			{"Barrier", testBarrier},
			{"Forward", testForward},
			{"ForwardRefused", testForwardRefused},
			{"Call", testCall},
			{"Reporter", testReporter},
			{"Timekeeper", testTimekeeper},
			{"CommandLimiter", testCommandLimiter},
			{"Yielder", testYielder},
			{"Leave", testLeave}, // from here on, the third node is gone
			{"NodeRemover", testNodeRemover},
		} {
			t.Run(c.name, func(t *testing.T) { c.run(t, all) })
		}
		reportBroken(t, all)
	})
	t.Run("Join", func(t *testing.T) { testJoin(t, clusters(t, 4)) })
	t.Run("Closed", func(t *testing.T) { testClosed(t, start(t, clusters(t, 1))[0]) })
}

// node is a running Replicator.
type node struct {
	shoal.Cluster
	name    string
	machine *machine
	cancel  context.CancelFunc
	done    chan struct{}
	once    sync.Once
}

// start starts nodes like a broker, and waits until all of them serve clients.
func start(t *testing.T, clusters []shoal.Cluster) []*node {
	t.Helper()
	var all []*node
	for _, c := range clusters {
		all = append(all, startNode(t, c, newMachine()))
	}
	for _, n := range all {
		until(t, "node "+n.name+" serves, and knows all nodes", func() (ok bool) {
			n.machine.read(func() { ok = n.machine.serving && len(n.machine.state.Up) == len(all) })
			return ok && n.Serving()
		})
	}
	return all
}

// startNode starts one node like a broker.
func startNode(t *testing.T, c shoal.Cluster, m *machine) *node {
	t.Helper()
	stable := c.Stable()
	self, err := c.Self()
	if err != nil {
		t.Fatalf("Self: %v", err)
	}
	n := &node{Cluster: c, name: self.Name, machine: m, done: make(chan struct{})}
	if err := c.Start(t.Context(), self, n.machine); err != nil {
		t.Fatalf("node %s: Start: %v", n.name, err)
	}
	self, err = c.Self() // now with the addresses
	if err != nil {
		t.Fatalf("node %s: Self after Start: %v", n.name, err)
	}
	var ctx context.Context
	ctx, n.cancel = context.WithCancel(context.Background())
	go func() {
		defer close(n.done)
		_ = c.Run(ctx, self, c.SetPeers) // package discoverytest checks the error
	}()
	t.Cleanup(n.stop)
	if self.Name != n.name || c.Stable() != stable {
		t.Errorf("node %s: Start has changed its name, or the result of Stable", n.name)
	}
	return n
}

// reportBroken fails the test for each wrong call of a state machine.
func reportBroken(t *testing.T, all []*node) {
	for _, n := range all {
		n.machine.read(func() {
			for _, what := range slices.Compact(n.machine.broken) {
				t.Errorf("node %s: %s", n.name, what)
			}
		})
	}
}

func (n *node) stop() {
	n.once.Do(func() {
		_ = n.Close()
		n.cancel()
		<-n.done
	})
}

// until waits until a condition holds.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	if !within(timeLimit, holds) {
		t.Fatalf("after %v it is not so that %s", timeLimit, what)
	}
}

// within reports whether a condition holds within a time.
func within(limit time.Duration, holds func() bool) bool {
	for end := time.Now().Add(limit); !holds(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// soon calls fn, and fails the test if that takes longer than timeLimit.
func soon(t *testing.T, what string, fn func(ctx context.Context)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeLimit)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		fn(ctx)
	}()
	select {
	case <-done:
	case <-time.After(2 * timeLimit):
		t.Fatalf("%s does not return", what)
	}
}

func testBeforeStart(t *testing.T, c shoal.Cluster) {
	if c.Serving() {
		t.Error("Serving reports true before Start")
	}
	if c.Forward("c02", []byte("x"), func(error) { t.Error("done was called") }) {
		t.Error("Forward reports true before Start")
	}
	soon(t, "Propose before Start", func(ctx context.Context) {
		if _, err := c.Propose(ctx, []byte("x")); !errors.Is(err, shoal.ErrNotReplicated) {
			t.Errorf("Propose before Start returns %v, instead of ErrNotReplicated", err)
		}
	})
	_ = c.Stable()
	soon(t, "Close before Start", func(context.Context) {
		if err := c.Close(); err != nil {
			t.Errorf("Close before Start returns %v", err)
		}
	})
}

func testMembers(t *testing.T, all []*node) {
	var first []string
	for _, n := range all {
		var events []string
		n.machine.read(func() { events = slices.Clone(n.machine.state.Events) })
		if first == nil {
			first = events
		}
		if !slices.Equal(first, events) {
			t.Errorf("NodeUp and NodeDown came in different orders: %v at one node, %v at %s",
				first, events, n.name)
		}
	}
}

func testClosed(t *testing.T, n *node) {
	for range 2 {
		soon(t, "Close", func(context.Context) { _ = n.Close() })
	}
	if n.Serving() {
		t.Error("Serving reports true after Close")
	}
	until(t, "ServingChanged has reported the end of the lease", func() (ended bool) {
		n.machine.read(func() { ended = !n.machine.serving })
		return ended
	})
	if n.Forward(n.name, []byte("x"), func(error) { t.Error("done was called") }) {
		t.Error("Forward reports true after Close")
	}
	soon(t, "Propose after Close", func(ctx context.Context) {
		if _, err := n.Propose(ctx, []byte("x")); err == nil {
			t.Error("Propose after Close returns no error")
		}
	})
}

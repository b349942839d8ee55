package discoverytest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

// DefaultPatience is the default of [Within].
const DefaultPatience = 20 * time.Second

// Option is an option of [Run].
type Option func(*suite)

// Follows also tests that the Discovery notices when a node leaves. A Discovery that only lists
// addresses does not need to.
func Follows() Option { return func(s *suite) { s.follows = true } }

// Within sets how long a test waits for the Discovery. Default [DefaultPatience].
func Within(timeout time.Duration) Option { return func(s *suite) { s.timeout = timeout } }

// Run tests a Discovery. Each subtest calls discoveries once with the nodes that it needs, and
// expects a Discovery for each of them. The nodes have a Name, an Incarnation, and the
// attribute cluster.AttributePeer, as in package cluster. Nothing listens at their addresses.
func Run(t *testing.T, discoveries func(t *testing.T, nodes []shoal.Node) []shoal.Discovery,
	opts ...Option,
) {
	s := suite{discoveries: discoveries, timeout: DefaultPatience}
	for _, opt := range opts {
		opt(&s)
	}
	for _, c := range []struct {
		name string
		run  func(*testing.T, suite)
	}{
		{"Finds", testFinds},
		{"FindsItself", testFindsItself},
		{"OneUpdateAtATime", testOneUpdateAtATime},
		{"KeepsUpdates", testKeepsUpdates},
		{"Ends", testEnds},
		{"EndsAtOnce", testEndsAtOnce},
		{"Follows", testFollows},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, s) })
	}
}

type suite struct {
	discoveries func(t *testing.T, nodes []shoal.Node) []shoal.Discovery
	follows     bool
	timeout     time.Duration
}

// running is the Discovery of one node while it runs.
type running struct {
	t       *testing.T
	timeout time.Duration
	node    shoal.Node
	stop    context.CancelFunc
	done    chan struct{} // closed when Run has returned

	mu      sync.Mutex
	err     error
	active  int // the number of current calls of update
	overlap bool
	late    bool // update was called after Run had returned
	ended   bool
	updates [][]shoal.Node
	copies  [][]shoal.Node
}

// start runs the Discoveries of n nodes, and stops them at the end of the test.
func (s suite) start(t *testing.T, n int) []*running {
	t.Helper()
	nodes := make([]shoal.Node, n)
	for i := range nodes {
		nodes[i] = shoal.Node{
			Name: fmt.Sprintf("c%02d", i+1), Incarnation: uint64(i + 1),
			ServerReference: fmt.Sprintf("198.51.100.%d:1883", i+1),
			Attributes: map[string]string{
				cluster.AttributePeer: fmt.Sprintf("198.51.100.%d:17946", i+1),
			},
		}
	}
	ds := s.discoveries(t, slices.Clone(nodes))
	if len(ds) != n {
		t.Fatalf("discoveries returned %d Discoveries for %d nodes", len(ds), n)
	}
	all := make([]*running, n)
	for i, d := range ds {
		ctx, cancel := context.WithCancel(context.Background())
		r := &running{
			t: t, timeout: s.timeout, node: nodes[i], stop: cancel, done: make(chan struct{}),
		}
		all[i] = r
		go func() {
			err := d.Run(ctx, r.node, r.update)
			r.mu.Lock()
			r.err = err
			r.ended = true
			r.mu.Unlock()
			close(r.done)
		}()
		t.Cleanup(r.end)
	}
	return all
}

func (r *running) update(live []shoal.Node) {
	r.mu.Lock()
	r.active++
	r.overlap = r.overlap || r.active > 1
	r.late = r.late || r.ended
	r.updates = append(r.updates, live)
	r.copies = append(r.copies, clone(live))
	r.mu.Unlock()
	time.Sleep(20 * time.Millisecond) // so that a concurrent call is noticed
	r.mu.Lock()
	r.active--
	r.mu.Unlock()
}

func clone(nodes []shoal.Node) []shoal.Node {
	nodes = slices.Clone(nodes)
	for i := range nodes {
		nodes[i].Attributes = maps.Clone(nodes[i].Attributes)
	}
	return nodes
}

// end ends the context of Run and waits until Run has returned.
func (r *running) end() {
	r.t.Helper()
	r.stop()
	select {
	case <-r.done:
	case <-time.After(r.timeout):
		r.t.Errorf("node %s: Run has not returned %v after its context ended", r.node.Name,
			r.timeout)
	}
}

// sees reports whether the last update has exactly these nodes.
func (r *running) sees(others ...*running) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.copies) == 0 {
		return false
	}
	var want, got []string
	for _, o := range others {
		want = append(want, o.node.Attributes[cluster.AttributePeer])
	}
	for _, n := range r.copies[len(r.copies)-1] {
		got = append(got, n.Attributes[cluster.AttributePeer])
	}
	slices.Sort(want)
	slices.Sort(got)
	return slices.Equal(want, got)
}

func (r *running) awaits(what string, others ...*running) {
	r.t.Helper()
	for end := time.Now().Add(r.timeout); !r.sees(others...); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			r.fail(what)
		}
	}
}

// fail fails the test, and prints the last nodes that the Discovery has reported.
func (r *running) fail(what string) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	var last []shoal.Node
	if len(r.copies) > 0 {
		last = r.copies[len(r.copies)-1]
	}
	r.t.Fatalf("node %s does not report %s; after %d updates it reports %+v, and Run's error is %v",
		r.node.Name, what, len(r.copies), last, r.err)
}

func testFinds(t *testing.T, s suite) {
	all := s.start(t, 3)
	for _, r := range all {
		r.awaits("every node once, itself included, each with its address as cluster.AttributePeer",
			all...)
	}
}

func testFindsItself(t *testing.T, s suite) {
	all := s.start(t, 1)
	all[0].awaits("itself while it is alone", all...)
}

func testOneUpdateAtATime(t *testing.T, s suite) {
	all := s.start(t, 3)
	for _, r := range all {
		r.awaits("every node", all...)
	}
	for _, r := range all {
		r.end()
		r.mu.Lock()
		if r.overlap {
			t.Errorf("node %s: update was called while another call was under way", r.node.Name)
		}
		r.mu.Unlock()
	}
}

func testKeepsUpdates(t *testing.T, s suite) {
	all := s.start(t, 3)
	for _, r := range all {
		r.awaits("every node", all...)
	}
	for _, r := range all {
		r.end()
		r.mu.Lock()
		for i, u := range r.updates {
			if fmt.Sprintf("%+v", u) != fmt.Sprintf("%+v", r.copies[i]) {
				t.Errorf("node %s: the Discovery changed what it had reported: %+v was %+v",
					r.node.Name, u, r.copies[i])
			}
		}
		r.mu.Unlock()
	}
}

func testEnds(t *testing.T, s suite) {
	all := s.start(t, 2)
	all[0].awaits("both nodes", all...)
	for _, r := range all {
		r.end()
	}
	time.Sleep(100 * time.Millisecond) // an update after that would be an error
	for _, r := range all {
		r.mu.Lock()
		if r.err != nil {
			t.Errorf("node %s: Run returned %v after its context ended, instead of nil",
				r.node.Name, r.err)
		}
		if r.late {
			t.Errorf("node %s: update was called after Run had returned", r.node.Name)
		}
		r.mu.Unlock()
	}
}

func testEndsAtOnce(t *testing.T, s suite) {
	r := s.start(t, 1)[0]
	r.end() // in case Run has not begun yet
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		t.Errorf("Run returned %v after its context ended, instead of nil", r.err)
	}
}

func testFollows(t *testing.T, s suite) {
	if !s.follows {
		t.Skip("the Discovery is not said to notice nodes that leave")
	}
	all := s.start(t, 3)
	for _, r := range all {
		r.awaits("every node", all...)
	}
	all[2].end()
	all[0].awaits("that a node has left", all[:2]...)
	all[1].awaits("that a node has left", all[:2]...)
}

package replicatortest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
)

// state is everything that a machine has applied. A snapshot contains all of it.
type state struct {
	Commands []string // "node:command"
	Up       []string
	Events   []string // "up c01", "down c01 successor c02", in their order
}

// machine is a shoal.StateMachine that records all calls.
type machine struct {
	mu       sync.Mutex
	state    state
	received map[string][]string
	serving  bool
	slow     time.Duration // the duration of each Apply
	broken   []string      // violations of the interface by the Replicator
	applying bool
	index    uint64 // of the last entry

	refuses             string          // the node that Admits refuses
	asked               map[string]bool // the nodes for which Admits was called
	snapshots, restores int             // how many were written and read
}

func newMachine() *machine {
	return &machine{received: make(map[string][]string), asked: make(map[string]bool)}
}

// pad fills a command up to a size. The machine does not keep it.
const pad = "\x00"

// advance checks the index of an entry. The caller holds mu.
func (m *machine) advance(index uint64) {
	if index == 0 || index < m.index {
		m.broken = append(m.broken, "the index of an entry is 0, or less than that of an earlier one")
	}
	m.index = index
}

// enter starts a call that must be on the goroutine of Apply. It records an error if there is
// another such call at the same time.
func (m *machine) enter() (leave func()) {
	m.mu.Lock()
	if m.applying {
		m.broken = append(m.broken, "Apply, NodeUp, NodeDown and Restore overlap")
	}
	m.applying = true
	slow := m.slow
	m.mu.Unlock()
	time.Sleep(slow)
	m.mu.Lock()
	return func() {
		m.applying = false
		m.mu.Unlock()
	}
}

// result returns the result of Apply for a command of a node.
func result(node, cmd string) any { return "done " + node + ":" + cmd }

func (m *machine) Apply(index uint64, node string, cmd []byte) any {
	defer m.enter()()
	m.advance(index)
	cmd, _, _ = bytes.Cut(cmd, []byte(pad))
	m.state.Commands = append(m.state.Commands, node+":"+string(cmd))
	return result(node, string(cmd))
}

func (m *machine) Admits(n shoal.Node) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.asked[n.Name] = true
	if n.Name == m.refuses {
		return errors.New("the test does not admit this node")
	}
	return nil
}

func (m *machine) NodeUp(index uint64, n shoal.Node) {
	defer m.enter()()
	m.advance(index)
	if !m.asked[n.Name] {
		m.broken = append(m.broken, "NodeUp was called without Admits")
	}
	m.state.Up = append(without(m.state.Up, n.Name), n.Name)
	m.state.Events = append(m.state.Events, "up "+n.Name)
}

func (m *machine) NodeDown(index uint64, n shoal.Node, successor string) {
	defer m.enter()()
	m.advance(index)
	m.state.Up = without(m.state.Up, n.Name)
	m.state.Events = append(m.state.Events, "down "+n.Name+" successor "+successor)
}

func without(names []string, name string) (rest []string) {
	for _, n := range names {
		if n != name {
			rest = append(rest, n)
		}
	}
	return rest
}

func (m *machine) Snapshot() (func(io.Writer) error, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	text, err := json.Marshal(m.state)
	return func(w io.Writer) error {
		_, err := w.Write(text)
		m.read(func() { m.snapshots++ })
		return err
	}, err
}

func (m *machine) Restore(r io.Reader) error {
	defer m.enter()()
	m.state = state{}
	m.restores++
	return json.NewDecoder(r).Decode(&m.state)
}

// refused is a batch that the machine refuses.
const refused = "refuse this"

func (m *machine) Receive(node string, batch []byte, accepted func(error)) {
	m.mu.Lock()
	m.received[node] = append(m.received[node], string(batch))
	m.mu.Unlock()
	if string(batch) == refused {
		accepted(errors.New("refused"))
		return
	}
	go accepted(nil) // later, and on another goroutine
}

func (m *machine) Serve(ctx context.Context, node string, request []byte) ([]byte, error) {
	switch string(request) {
	case "fail":
		return nil, errors.New("cannot do that")
	case "hang":
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return fmt.Appendf(nil, "%s asked %s", node, request), nil
}

func (m *machine) ServingChanged(serving bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.serving = serving
}

// read calls fn with the machine locked.
func (m *machine) read(fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn()
}

func (m *machine) countSnapshots() (n int) {
	m.read(func() { n = m.snapshots })
	return n
}

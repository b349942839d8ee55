package shoal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/advice"
	"github.com/shoalmq/shoal/internal/base/guard"
)

// guardedCluster keeps a panic of a Cluster from ending the process. It has all optional methods
// that a running broker calls.
//
// After a panic, a command or a batch may be missing in the middle of a sequence. So the node
// leaves its cluster, whose other nodes take over its sessions, and asks for a restart.
type guardedCluster struct {
	driver      Cluster
	panics      *guard.Driver
	failed      atomic.Bool
	closeOnce   func() error
	hiddenLevel atomic.Pointer[func() int] // see throughWrappers
}

const reasonPanicked = "the Replicator of this node has panicked" + advice.RestartNode

var errPanicked = fmt.Errorf("%w: %s", ErrNotReplicated, reasonPanicked)

func guardCluster(c Cluster, log *slog.Logger) *guardedCluster {
	g := &guardedCluster{driver: c, panics: &guard.Driver{Name: "Replicator", Log: log}}
	g.closeOnce = sync.OnceValue(func() (err error) {
		defer g.panics.Recover(&err)
		return c.Close()
	})
	return g
}

// try returns the error of fn, or another one if the driver has panicked before fn has returned.
// Once it has, fn is not called.
func (g *guardedCluster) try(fn func() error) (err error) {
	if g.failed.Load() {
		return errPanicked
	}
	defer g.failOnPanic(&err)
	err = fn()
	if g.failed.Load() {
		return errPanicked
	}
	return err
}

// failOnPanic must be deferred. After a panic it closes the driver, and sets *err.
func (g *guardedCluster) failOnPanic(err *error) {
	p := recover() //nolint:revive // this function is the deferred one
	if p == nil {
		return
	}
	if !g.failed.Swap(true) {
		go func() { _ = g.Close() }() // the broker's own call of Close waits for this one
	}
	*err = fmt.Errorf("%w: %w", ErrNotReplicated, g.panics.Report(p))
}

// do is try for a call without an error. It returns false after a panic.
func (g *guardedCluster) do(fn func()) bool {
	return g.try(func() error {
		fn()
		return nil
	}) == nil
}

// tryValue is try for a call with a result.
func tryValue[T any](g *guardedCluster, fn func() (T, error)) (v T, err error) {
	err = g.try(func() (err error) {
		v, err = fn()
		return err
	})
	return v, err
}

func (g *guardedCluster) Close() error { return g.closeOnce() }

func (g *guardedCluster) Self() (Node, error) { return tryValue(g, g.driver.Self) }

func (g *guardedCluster) Start(ctx context.Context, self Node, sm StateMachine) error {
	return g.try(func() error { return g.driver.Start(ctx, self, sm) })
}

func (g *guardedCluster) Run(ctx context.Context, self Node, update func([]Node)) error {
	return g.try(func() error { return g.driver.Run(ctx, self, update) })
}

func (g *guardedCluster) SetPeers(live []Node) { g.do(func() { g.driver.SetPeers(live) }) }

func (g *guardedCluster) Propose(ctx context.Context, cmd []byte) (any, error) {
	return tryValue(g, func() (any, error) { return g.driver.Propose(ctx, cmd) })
}

func (g *guardedCluster) ProposeAsync(cmd []byte, done func(any, error)) {
	g.propose(Cluster.ProposeAsync, cmd, done)
}

func (g *guardedCluster) ProposeStable(cmd []byte, done func(any, error)) {
	g.propose(Cluster.ProposeStable, cmd, done)
}

// propose calls done exactly once, whether or not a driver that panics has kept it.
func (g *guardedCluster) propose(method func(Cluster, []byte, func(any, error)), cmd []byte,
	done func(any, error),
) {
	if done == nil {
		g.do(func() { method(g.driver, cmd, nil) })
		return
	}
	var called atomic.Bool
	once := func(result any, err error) {
		switch {
		case called.Swap(true):
		case g.failed.Load():
			done(nil, errPanicked)
		default:
			done(result, err)
		}
	}
	if !g.do(func() { method(g.driver, cmd, once) }) {
		go once(nil, errPanicked)
	}
}

func (g *guardedCluster) Forward(node string, batch []byte, done func(error)) (taken bool) {
	var called atomic.Bool
	once := func(err error) {
		if !called.Swap(true) {
			done(err)
		}
	}
	if !g.do(func() { taken = g.driver.Forward(node, batch, once) }) {
		return called.Swap(true) // after false, done must not be called
	}
	return taken
}

func (g *guardedCluster) Barrier(ctx context.Context) error {
	return g.try(func() error { return g.driver.Barrier(ctx) })
}

func (g *guardedCluster) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	return tryValue(g, func() ([]byte, error) { return g.driver.Call(ctx, node, request) })
}

func (g *guardedCluster) Stable() (stable bool) {
	g.do(func() { stable = g.driver.Stable() })
	return stable
}

func (g *guardedCluster) Serving() (serving bool) {
	g.do(func() { serving = g.driver.Serving() })
	return serving
}

func (g *guardedCluster) Yield(ctx context.Context) error {
	if y, ok := g.driver.(Yielder); ok {
		return g.try(func() error { return y.Yield(ctx) })
	}
	return nil
}

// FormatLevel asks the driver also after a panic, because entries may still be applied until the
// driver is closed, and their effect depends on the level.
func (g *guardedCluster) FormatLevel() int {
	defer g.failOnPanic(new(error))
	if r, ok := g.driver.(Reporter); ok {
		return r.FormatLevel()
	}
	return g.levelBehindWrapper()
}

func (g *guardedCluster) Report() (report ClusterReport) {
	if r, ok := g.driver.(Reporter); ok {
		g.do(func() { report = r.Report() })
	}
	if g.failed.Load() {
		report.Reason = reasonPanicked
	}
	return report
}

func (g *guardedCluster) Remove(ctx context.Context, name string) error {
	if r, ok := g.driver.(NodeRemover); ok {
		return g.try(func() error { return r.Remove(ctx, name) })
	}
	return fmt.Errorf("shoal: %T cannot remove nodes: %w", g.driver, errors.ErrUnsupported)
}

// Now must only be called if the driver is a Timekeeper.
func (g *guardedCluster) Now() (now time.Time) {
	if !g.do(func() { now = g.driver.(Timekeeper).Now() }) {
		return time.Now()
	}
	return now
}

// guardedMachine is the program's wrapper of the StateMachine, as package cluster calls it. After a
// panic it applies nothing more and takes no snapshot, so a restart finds the state whole.
type guardedMachine struct {
	wrapper        StateMachine
	cluster        *guardedCluster
	servingChanged func(bool) // of the broker itself
}

func (m guardedMachine) Apply(index uint64, node string, cmd []byte) (result any) {
	m.cluster.do(func() { result = m.wrapper.Apply(index, node, cmd) })
	return result
}

func (m guardedMachine) Admits(n Node) error {
	return m.cluster.try(func() error { return m.wrapper.Admits(n) })
}

func (m guardedMachine) NodeUp(index uint64, n Node) {
	m.cluster.do(func() { m.wrapper.NodeUp(index, n) })
}

func (m guardedMachine) NodeDown(index uint64, n Node, successor string) {
	m.cluster.do(func() { m.wrapper.NodeDown(index, n, successor) })
}

func (m guardedMachine) Snapshot() (func(io.Writer) error, error) {
	var write func(io.Writer) error
	err := m.cluster.try(func() (err error) {
		write, err = m.wrapper.Snapshot()
		return err
	})
	return func(w io.Writer) error { return m.cluster.try(func() error { return write(w) }) }, err
}

func (m guardedMachine) Restore(r io.Reader) error {
	return m.cluster.try(func() error { return m.wrapper.Restore(r) })
}

// Receive does not answer after a panic. The sender gives the batch to this node's successors.
func (m guardedMachine) Receive(node string, batch []byte, accepted func(error)) {
	m.cluster.do(func() { m.wrapper.Receive(node, batch, accepted) })
}

func (m guardedMachine) Serve(ctx context.Context, node string, request []byte) ([]byte, error) {
	return tryValue(m.cluster, func() ([]byte, error) {
		return m.wrapper.Serve(ctx, node, request)
	})
}

// ServingChanged passes the wrapper by after a panic. The broker must hear that the lease has
// ended, so that it sends its clients away.
func (m guardedMachine) ServingChanged(serving bool) {
	if !m.cluster.do(func() { m.wrapper.ServingChanged(serving) }) {
		m.servingChanged(false)
	}
}

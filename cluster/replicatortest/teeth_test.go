//go:build integration

package replicatortest_test

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/replicatortest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// Each of these Replicators has one fault.
type (
	eager     struct{ own } // serves before it has started
	twice     struct{ own } // proposes again what it has proposed
	hasty     struct{ own } // its barriers wait for nobody
	unstable  struct{ own } // cannot keep anything
	repeating struct{ own } // forwards twice
	deaf      struct{ own } // hears of no refusal
	polite    struct{ own } // takes errors for answers
	stubborn  struct{ own } // serves after its end
	selfish   struct{ own } // every node is told that it is the successor
	stutterer struct{ own } // one node is told twice who comes
)

func (eager) Serving() bool { return true }

func (r twice) ProposeAsync(cmd []byte, done func(any, error)) {
	r.own.ProposeAsync(cmd, nil)
	r.own.ProposeAsync(cmd, done)
}

func (hasty) Barrier(context.Context) error { return nil }

func (unstable) ProposeStable(_ []byte, done func(any, error)) {
	if done != nil {
		go done(nil, errors.New("no disk"))
	}
}

func (r repeating) Forward(node string, batch []byte, done func(error)) bool {
	r.own.Forward(node, batch, func(error) {})
	return r.own.Forward(node, batch, done)
}

func (r deaf) Forward(node string, batch []byte, done func(error)) bool {
	return r.own.Forward(node, batch, func(error) { done(nil) })
}

func (r polite) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	answer, err := r.own.Call(ctx, node, request)
	if err != nil {
		return []byte(err.Error()), nil //nolint:nilerr // that is the fault
	}
	return answer, nil
}

func (r stubborn) Serving() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.started
}

// machine changes the calls of the state machine.
type machine struct {
	shoal.StateMachine
	successor func(name string) string
	twice     bool
}

func (m machine) NodeDown(index uint64, n shoal.Node, successor string) {
	m.StateMachine.NodeDown(index, n, m.successor(successor))
}

func (m machine) NodeUp(index uint64, n shoal.Node) {
	if m.twice {
		m.StateMachine.NodeUp(index, n)
	}
	m.StateMachine.NodeUp(index, n)
}

func (r selfish) Start(ctx context.Context, self shoal.Node, sm shoal.StateMachine) error {
	each := func(string) string { return self.Name } // every node takes itself for the successor
	return r.own.Start(ctx, self, machine{StateMachine: sm, successor: each})
}

func (r stutterer) Start(ctx context.Context, self shoal.Node, sm shoal.StateMachine) error {
	same := func(name string) string { return name }
	return r.own.Start(ctx, self, machine{sm, same, self.Name == "c02"})
}

// These have a fault in an optional interface.
type (
	withoutLevel struct{ own }
	withoutRoom  struct{ own }
	ownClock     struct{ own }
	refusing     struct{ own }
)

func (withoutLevel) FormatLevel() int                 { return 0 }
func (withoutLevel) Report() shoal.ClusterReport      { return shoal.ClusterReport{} }
func (withoutRoom) MaxCommand() int                   { return 0 }
func (r ownClock) Now() time.Time                     { return time.Now().AddDate(0, 0, int(r.name[2])) }
func (refusing) Yield(context.Context) error          { return errors.ErrUnsupported }
func (refusing) Remove(context.Context, string) error { return errors.ErrUnsupported }

// These wrappers of the state machine do not pass one method on.
type (
	withoutAdmits   struct{ shoal.StateMachine }
	withoutSnapshot struct{ shoal.StateMachine }
	withoutRestore  struct{ shoal.StateMachine }
)

func (withoutAdmits) Admits(shoal.Node) error                    { return nil }
func (withoutSnapshot) Snapshot() (func(io.Writer) error, error) { return nil, errors.ErrUnsupported }
func (withoutRestore) Restore(io.Reader) error                   { return nil }

// wrapperFaults are tried around package cluster, which compacts its log.
var wrapperFaults = map[string]func(shoal.StateMachine) shoal.StateMachine{
	"Join/Admits":             func(sm shoal.StateMachine) shoal.StateMachine { return withoutAdmits{sm} },
	"Join/Snapshot taking":    func(sm shoal.StateMachine) shoal.StateMachine { return withoutSnapshot{sm} },
	"Join/Snapshot restoring": func(sm shoal.StateMachine) shoal.StateMachine { return withoutRestore{sm} },
}

// faults has Replicators with a fault, by the subtest that must find it.
var faults = map[string]func(own) shoal.Cluster{
	"BeforeStart":            func(o own) shoal.Cluster { return eager{o} },
	"Cluster/Members":        func(o own) shoal.Cluster { return stutterer{o} },
	"Cluster/Order":          func(o own) shoal.Cluster { return twice{o} },
	"Cluster/Stable":         func(o own) shoal.Cluster { return unstable{o} },
	"Cluster/Barrier":        func(o own) shoal.Cluster { return hasty{o} },
	"Cluster/Forward":        func(o own) shoal.Cluster { return repeating{o} },
	"Cluster/ForwardRefused": func(o own) shoal.Cluster { return deaf{o} },
	"Cluster/Call":           func(o own) shoal.Cluster { return polite{o} },
	"Cluster/Leave":          func(o own) shoal.Cluster { return selfish{o} },
	"Cluster/Reporter":       func(o own) shoal.Cluster { return withoutLevel{o} },
	"Cluster/Timekeeper":     func(o own) shoal.Cluster { return ownClock{o} },
	"Cluster/CommandLimiter": func(o own) shoal.Cluster { return withoutRoom{o} },
	"Cluster/Yielder":        func(o own) shoal.Cluster { return refusing{o} },
	"Cluster/NodeRemover":    func(o own) shoal.Cluster { return refusing{o} },
	"Closed":                 func(o own) shoal.Cluster { return stubborn{o} },
}

const faultVariable = "SHOAL_TEST_REPLICATOR_FAULT"

// TestFault is run by TestSuiteFindsFaults in another process, because it must fail.
func TestFault(t *testing.T) {
	if wrap, ok := wrapperFaults[os.Getenv(faultVariable)]; ok {
		replicatortest.Run(t, func(_ *testing.T, nodes int) (all []shoal.Cluster) {
			network := memnet.New(1)
			for i := range nodes {
				all = append(all, wrapper{builtIn(network, i, ""), wrap})
			}
			return all
		})
		return
	}
	fault, ok := faults[os.Getenv(faultVariable)]
	if !ok {
		t.Skip("is run by TestSuiteFindsFaults")
	}
	replicatortest.Run(t, func(_ *testing.T, nodes int) []shoal.Cluster {
		all := ownClusters(newBus(), nodes)
		for i, c := range all {
			all[i] = fault(c.(own))
		}
		return all
	})
}

func TestSuiteFindsFaults(t *testing.T) {
	t.Parallel()
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(faults)), maps.Keys(wrapperFaults)) {
		t.Run(name, func(t *testing.T) {
			if wrapperFaults[name] != nil {
				longtest.Only(t, "a cluster in real time")
			}
			t.Parallel()
			subtest, _, _ := strings.Cut(name, " ")
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFault$/"+subtest, "-test.v")
			cmd.Env = append(os.Environ(), faultVariable+"="+name)
			out, err := cmd.CombinedOutput()
			require.Error(t, err, "the suite passed a Replicator with this fault")
			require.Contains(t, string(out), "--- FAIL: TestFault/"+subtest)
			require.NotContains(t, string(out), "panic:")
		})
	}
}

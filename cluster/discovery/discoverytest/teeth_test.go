//go:build integration

package discoverytest_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/discovery"
	"github.com/shoalmq/shoal/cluster/discovery/discoverytest"
)

// own is a Discovery made of a function.
type own func(ctx context.Context, self shoal.Node, all []shoal.Node, update func([]shoal.Node)) error

// with returns it for each of the nodes.
func (f own) with(nodes []shoal.Node) []shoal.Discovery {
	var list []shoal.Node
	for _, n := range nodes {
		list = append(list, discovery.At(n.Attributes[cluster.AttributePeer]))
	}
	return slices.Repeat([]shoal.Discovery{listing{f, list}}, len(nodes))
}

type listing struct {
	own own
	all []shoal.Node
}

func (l listing) Run(ctx context.Context, self shoal.Node, update func([]shoal.Node)) error {
	return l.own(ctx, self, slices.Clone(l.all), update)
}

func TestNoFault(t *testing.T) {
	discoverytest.Run(t, func(_ *testing.T, nodes []shoal.Node) []shoal.Discovery {
		return own(func(ctx context.Context, _ shoal.Node, all []shoal.Node,
			update func([]shoal.Node),
		) error {
			update(all)
			<-ctx.Done()
			return nil
		}).with(nodes)
	})
}

// faults are Discoveries with a fault, by the subtest that has to find it.
var faults = map[string]own{
	"Finds": func(ctx context.Context, _ shoal.Node, all []shoal.Node,
		update func([]shoal.Node),
	) error {
		for _, n := range all { // one by one, instead of the full set
			update([]shoal.Node{n})
		}
		<-ctx.Done()
		return nil
	},
	"FindsItself": func(ctx context.Context, self shoal.Node, all []shoal.Node,
		update func([]shoal.Node),
	) error {
		update(slices.DeleteFunc(all, func(n shoal.Node) bool {
			return n.Attributes[cluster.AttributePeer] == self.Attributes[cluster.AttributePeer]
		}))
		<-ctx.Done()
		return nil
	},
	"OneUpdateAtATime": func(ctx context.Context, _ shoal.Node, all []shoal.Node,
		update func([]shoal.Node),
	) error {
		go update(all)
		update(all)
		<-ctx.Done()
		return nil
	},
	"KeepsUpdates": func(ctx context.Context, _ shoal.Node, all []shoal.Node,
		update func([]shoal.Node),
	) error {
		update(all)
		<-ctx.Done()
		clear(all)
		return nil
	},
	"Ends": func(ctx context.Context, _ shoal.Node, all []shoal.Node,
		update func([]shoal.Node),
	) error {
		update(all)
		<-ctx.Done()
		return ctx.Err()
	},
	"EndsAtOnce": func(ctx context.Context, _ shoal.Node, all []shoal.Node,
		update func([]shoal.Node),
	) error {
		if ctx.Err() != nil || len(all) == 1 {
			return errors.New("could not begin")
		}
		update(all)
		<-ctx.Done()
		return nil
	},
	"Follows": func(ctx context.Context, _ shoal.Node, all []shoal.Node,
		update func([]shoal.Node),
	) error {
		update(all)
		<-ctx.Done()
		return nil
	},
}

const faultVariable = "SHOAL_TEST_DISCOVERY_FAULT"

// TestFault is run by TestSuiteFindsFaults, in a process of its own since it must fail.
func TestFault(t *testing.T) {
	fault, ok := faults[os.Getenv(faultVariable)]
	if !ok {
		t.Skip("is run by TestSuiteFindsFaults")
	}
	discoverytest.Run(t, func(_ *testing.T, nodes []shoal.Node) []shoal.Discovery {
		return fault.with(nodes)
	}, discoverytest.Follows(), discoverytest.Within(time.Second))
}

func TestSuiteFindsFaults(t *testing.T) {
	t.Parallel()
	for name := range faults {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFault$/^"+name+"$",
				"-test.v")
			cmd.Env = append(os.Environ(), faultVariable+"="+name)
			out, err := cmd.CombinedOutput()
			require.Error(t, err, "the suite passed a Discovery with this fault")
			require.Contains(t, string(out), "--- FAIL: TestFault/"+name)
			require.NotContains(t, string(out), "panic:")
		})
	}
}

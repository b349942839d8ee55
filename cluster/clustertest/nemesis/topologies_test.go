//go:build integration

package nemesis_test

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/internal/testkit/sleeptest"
	"github.com/shoalmq/shoal/presence"
)

// topology is the size of a cluster, and where it stores its data.
type topology struct {
	nodes, voters int
	onDisk        bool             // the replicated log is on disks, and not in memory
	shared        bool             // sessions are in a store that all nodes share
	shards        int              // of that store; 0 if it has none
	disposable    bool             // the nodes are disposable replicas
	witness       bool             // one of the first nodes is a witness; see witnessOf
	durability    shoal.Durability // of the brokers
	roaming       bool             // see nemesis.Options
	streams       bool             // the nodes write and read streams
	archive       *archive         // of one run with streams
	kinds         []nemesis.Kind   // the faults that it must survive
}

func join(lists ...[]nemesis.Kind) []nemesis.Kind { return slices.Concat(lists...) }

// ownDisks are the faults of nodes that keep their sessions in their logs on disks.
var ownDisks = join(nemesis.Kinds(), nemesis.DiskKinds(), nemesis.PowerKinds())

// majorityKinds take the majority from disposable replicas.
var majorityKinds = []nemesis.Kind{"kill-most", "stop-most", "pause-most", "split-all"}

// historyKinds empty a store, take it back to an older copy, or give it two primaries.
var historyKinds = []nemesis.Kind{"store-returns-empty", "store-goes-back", "store-splits"}

var topologies = map[string]topology{
	"memory": {nodes: 3, voters: 3, kinds: nemesis.Kinds()},
	"disk":   {nodes: 3, voters: 3, onDisk: true, kinds: ownDisks},
	"shared": {
		nodes: 3, voters: 3, shared: true, kinds: join(nemesis.Kinds(), nemesis.StoreKinds()),
	},
	"shared-disk": {
		nodes: 3, voters: 3, onDisk: true, shared: true,
		kinds: join(nemesis.Kinds(), nemesis.DiskKinds(), nemesis.StoreKinds()),
	},
	"shards": {
		nodes: 3, voters: 3, onDisk: true, shared: true, shards: 3,
		kinds: join(nemesis.Kinds(), nemesis.StoreKinds(), nemesis.StoreKinds(), nemesis.ShardKinds(),
			nemesis.ShardKinds()),
	},
	"replicas": {
		nodes: 3, shared: true, disposable: true,
		kinds: join(nemesis.Kinds(), nemesis.StoreKinds(), slices.Repeat(majorityKinds, 5)),
	},
	"five": {nodes: 5, voters: 3, onDisk: true, kinds: ownDisks},
	"witness": {
		nodes: 3, voters: 3, onDisk: true, witness: true,
		kinds: ownDisks,
	},
	"witness-shared": {
		nodes: 3, voters: 3, onDisk: true, shared: true, witness: true,
		kinds: join(nemesis.Kinds(), nemesis.DiskKinds(), nemesis.StoreKinds()),
	},
	// Two nodes, and one alone. Without a majority nobody serves.
	"two": {
		nodes: 2, voters: 2, onDisk: true, kinds: join(nemesis.PairKinds(), nemesis.PowerKinds()),
	},
	"one": {nodes: 1, onDisk: true, kinds: append(nemesis.LonelyKinds(), nemesis.PowerCut)},
}

// options returns the options of a cluster for a seed, and its shared store, if it has one.
func (h topology) options(seed uint64) (opts []clustertest.Option, store *clustertest.SharedStorage) {
	opts = append(opts, clustertest.WithSeed(seed), clustertest.WithConfig(
		func(i int, c *cluster.Config) {
			c.Witness = h.witness && i == witnessOf(seed)
			c.SnapshotBytes = nemesis.SnapshotBytes(seed)
			c.Disposable = h.disposable
			if h.nodes > 1 && !h.disposable {
				// A node with Bootstrap that has lost its data and is cut off would start another
				// cluster.
				c.Bootstrap = false
				c.ExpectNodes = h.nodes
				c.Voters = h.votersOf(seed)
			}
		}), clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			sleeptest.Extremes(nemesis.BacklogWindow(seed)),
			shoal.WithDurability(shoal.Durabilities{Broker: h.durability}),
		}
	}), clustertest.WithApplication(func(int) clustertest.Application { return h.application(seed) }))
	if h.onDisk {
		opts = append(opts, clustertest.WithDisk())
	}
	if h.shared {
		store = clustertest.NewSharedStorage()
		opts = append(opts, clustertest.WithSharedStorage(store))
	}
	return opts, store
}

// application returns what a node runs beside its broker.
func (h topology) application(seed uint64) clustertest.Application {
	options := []shoal.Option{shoal.WithAnonymous()}
	var runs []func(context.Context, *shoal.Broker) error
	if hasTenants(seed) {
		app := nemesis.Tenants()
		options = app.Options
		runs = append(runs, app.Run)
	}
	if h.archive != nil {
		hook, run := h.archive.application()
		options = append(options, hook)
		runs = append(runs, run)
	}
	if h.hasPresence(seed) {
		tracker := presence.New(presence.Config{Publish: true, Logger: slog.New(slog.DiscardHandler)})
		options = append(options, shoal.WithHook(tracker))
		runs = append(runs, tracker.Run)
	}
	return clustertest.Application{Options: options, Run: func(ctx context.Context, b *shoal.Broker) error {
		var all errgroup.Group
		for _, run := range runs {
			all.Go(func() error { return run(ctx, b) })
		}
		return all.Wait()
	}}
}

// hasTenants reports whether there are tenants with small limits.
func hasTenants(seed uint64) bool { return seed%7 < 4 }

// hasPresence reports whether the nodes track presence. With some seeds they do not, since its
// entries in the log could hide a standstill. Nor do they with streams, whose client never stops
// moving, so that the watcher would never have got everything.
func (h topology) hasPresence(seed uint64) bool { return seed%5 != 4 && !h.streams }

// witnessOf returns which node is the witness. The first one creates the cluster.
func witnessOf(seed uint64) int { return int(seed % 3) }

// votersOf returns how many nodes vote. With half of the seeds, all do. The lowest three bits of a
// seed decide other things.
func (h topology) votersOf(seed uint64) int {
	if seed/8%2 == 1 {
		return h.nodes
	}
	return h.voters
}

// chosen returns the kinds of faults that are tried with h: all, or those that CHAOS_KINDS names.
func (h topology) chosen() []nemesis.Kind {
	named := strings.Split(os.Getenv("CHAOS_KINDS"), ",")
	return slices.DeleteFunc(slices.Clone(h.kinds), func(k nemesis.Kind) bool {
		return named[0] != "" && !slices.Contains(named, string(k))
	})
}

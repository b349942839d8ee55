//go:build integration

package nemesis_test

import (
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/shards"
	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/replicatest"
)

// chaos runs a seed in a topology. If the environment names a file in CHAOS_LOG, the nodes log
// there.
func chaos(t *testing.T, h topology, seed uint64, lasts time.Duration, o history.Options,
	kinds ...nemesis.Kind,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		if os.Getenv("CHAOS_PAUSES") != "" { // the function of a timer may still be in a pause
			t.Cleanup(func() { time.Sleep(time.Minute) })
		}
		if h.streams {
			h.archive = newArchive(t, seed)
		}
		opts, store := h.options(seed)
		if h.shards > 0 {
			shards.Split(t, store, h.shards)
		}
		// An emptied store loses the backlogs that are only there.
		kept := slices.DeleteFunc(slices.Clone(kinds), func(k nemesis.Kind) bool {
			return k == nemesis.StoreEmpty || slices.Contains(historyKinds, k)
		})
		mostlyLosses := len(kept)*2 < len(kinds)
		if store != nil && nemesis.BacklogWindow(seed) > 0 && !mostlyLosses {
			store.Page()
			kinds = kept
		}
		if name := os.Getenv("CHAOS_LOG"); name != "" {
			f, err := os.Create(name)
			require.NoError(t, err)
			defer func() { require.NoError(t, f.Close()) }()
			opts = append(opts, clustertest.WithLogger(slog.New(slog.NewTextHandler(f,
				&slog.HandlerOptions{Level: slog.LevelDebug}))))
		}
		c := clustertest.New(t, h.nodes, opts...)
		if h.nodes > 1 && h.hasFleet(seed) {
			witness := -1
			if h.witness {
				witness = witnessOf(seed)
			}
			defer leaveFleet(t, c, witness)()
		}
		plan := nemesis.Options{
			Seed: seed, Kinds: kinds, Lasts: lasts, Store: store, Overlap: seed%2 == 1,
			Tenants:  hasTenants(seed),
			Presence: h.hasPresence(seed), Roaming: h.roaming, Latency: h.roaming || seed%8 >= 4 ||
				os.Getenv("CHAOS_LATENCY") != "",
		}
		if h.streams {
			nemesis.TellWhoTakesClients(&plan, h.archive.useOnly)
		}
		happened := nemesis.Run(t, c, plan)
		if h.streams {
			h.archive.check()
			h.archive.checkRestore()
		}
		nemesis.Verify(t, happened, t.Name(), o)
		require.NoError(t, replicatest.Compare(c))
	})
}

// Without faults there is nothing to excuse.
func TestCalm(t *testing.T) {
	for name, h := range longtest.Cases(t, topologies, "shared-disk") {
		t.Run(name, func(t *testing.T) { chaos(t, h, 1, 5*time.Second, history.Options{}) })
	}
}

// One kind of fault at a time, each in one of the topologies of up to three nodes, in turn; or in
// all topologies, with CHAOS_ALL. The seed is the first, or the one that CHAOS_SEED names. The
// quick tests try every twelfth kind.
func TestEachFault(t *testing.T) {
	all := os.Getenv("CHAOS_ALL") != ""
	onlySome := !all && os.Getenv("CHAOS_KINDS") == "" && !longtest.Enabled(t)
	for i, kind := range everyKind() {
		if onlySome && i%12 != 0 {
			continue
		}
		able := slices.DeleteFunc(slices.Sorted(maps.Keys(topologies)), func(name string) bool {
			h := topologies[name]
			return !slices.Contains(h.chosen(), kind) || (h.nodes > 3 && !all)
		})
		if len(able) > 0 && !all {
			able = able[i%len(able):][:1]
		}
		for _, name := range able {
			t.Run(name+"/"+string(kind), func(t *testing.T) {
				chaos(t, topologies[name], one(t), 3*time.Second, history.Options{}, kind)
			})
		}
	}
}

func everyKind() []nemesis.Kind {
	return slices.Concat(nemesis.Kinds(), nemesis.DiskKinds(), nemesis.StoreKinds(),
		nemesis.ShardKinds(), nemesis.PowerKinds(), majorityKinds)
}

// one is the seed that CHAOS_SEED names, or 1.
func one(t *testing.T) uint64 {
	t.Helper()
	text := os.Getenv("CHAOS_SEED")
	if text == "" {
		return 1
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	require.NoError(t, err, "CHAOS_SEED")
	return seed
}

// run is a run with many kinds of faults.
type run func(t *testing.T, seed uint64)

// runs has the run of each TestChaos function.
var runs = map[string]run{
	"TestChaos":                      allKinds("memory"),
	"TestChaosOnDisk":                allKinds("disk"),
	"TestChaosWithSharedStore":       allKinds("shared"),
	"TestChaosWithSharedStoreOnDisk": allKinds("shared-disk"),
	"TestChaosWithShards":            allKinds("shards"),
	"TestChaosWithWitness":           allKinds("witness"),
	"TestChaosWithWitnessAndStore":   allKinds("witness-shared"),
	"TestChaosOfReplicas":            replicas,
	"TestChaosOfStoreHistories":      storeHistories,
	"TestChaosOfSlowDisks":           slowDisks,
	"TestChaosOfOne":                 allKinds("one"),
	"TestChaosOfTwo":                 allKinds("two"),
	"TestChaosOfFive":                allKinds("five"),
	"TestChaosOfNarrowLinks":         narrowLinks,
	"TestChaosOfRoamingSessions":     roamingSessions,
	"TestChaosOfPowerCuts":           powerCuts,
	"TestChaosOfStreams":             withStreams,
	"TestChaosOfStreamsInHistories":  streamsInHistories,
}

func TestChaos(t *testing.T)                      { fixedSeeds(t, 0, 2) }
func TestChaosOnDisk(t *testing.T)                { fixedSeeds(t, 0, 1) }
func TestChaosWithSharedStore(t *testing.T)       { fixedSeeds(t, 1, 2) }
func TestChaosWithSharedStoreOnDisk(t *testing.T) { fixedSeeds(t, 0, 1) }
func TestChaosWithShards(t *testing.T)            { fixedSeeds(t, 0, 2) }
func TestChaosWithWitness(t *testing.T)           { fixedSeeds(t, 0, 2) }
func TestChaosWithWitnessAndStore(t *testing.T)   { fixedSeeds(t, 0, 1) }
func TestChaosOfReplicas(t *testing.T)            { fixedSeeds(t, 1, 3) }
func TestChaosOfStoreHistories(t *testing.T)      { fixedSeeds(t, 1, 6) }
func TestChaosOfSlowDisks(t *testing.T)           { fixedSeeds(t, 0, 2) }
func TestChaosOfOne(t *testing.T)                 { fixedSeeds(t, 1, 1) }
func TestChaosOfTwo(t *testing.T)                 { fixedSeeds(t, 0, 1) }
func TestChaosOfFive(t *testing.T)                { fixedSeeds(t, 0, 1) }
func TestChaosOfNarrowLinks(t *testing.T)         { fixedSeeds(t, 0, 1) }
func TestChaosOfRoamingSessions(t *testing.T)     { fixedSeeds(t, 0, 1) }
func TestChaosOfPowerCuts(t *testing.T)           { fixedSeeds(t, 0, 5) }
func TestChaosOfStreams(t *testing.T)             { fixedSeeds(t, 1, 6) }
func TestChaosOfStreamsInHistories(t *testing.T)  { fixedSeeds(t, 0, 6) }

// fixedSeeds tries the run of a test with the first seeds, or with the one that CHAOS_SEED names.
// quick and long are the numbers of seeds in the quick and in the long tests.
func fixedSeeds(t *testing.T, quick, long uint64) {
	t.Helper()
	if os.Getenv("CHAOS_SEED") != "" {
		try(t, t.Name(), one(t))
		return
	}
	if quick == 0 {
		longtest.Only(t, "one more kind of cluster")
	}
	for seed := range longtest.Or(t, quick, long) {
		try(t, t.Name(), seed)
	}
	for _, seed := range longtest.Or(t, nil, mendedSeeds[t.Name()]) {
		try(t, t.Name(), seed)
	}
}

// mendedSeeds has the seeds that have shown a fault, by their tests. The long tests run them.
var mendedSeeds = map[string][]uint64{
	"TestChaos": {1798901157316454}, // a retained message is replaced as a client resumes
	"TestChaosOfStoreHistories": {
		16,               // a node outside the majority gets a late confirmation
		1798927890303918, // a stranger refuses the release of a packet identifier
		1799173192297387, // a node that stops becomes a successor
	},
	"TestChaosOfTwo":  {1798816085319898}, // a limit drops a message while its session moves
	"TestChaosOnDisk": {1798846608392891}, // gap copy-without-dup
	"TestChaosOfFive": {1798846538554144}, // gap dup-after-resend, for a new message
}

// TestNewSeeds tries the runs in turn with new seeds, for CHAOS_TIME in total. It starts no run for
// which the remaining time would not have been enough so far. With CHAOS_TOPOLOGY it tries only the
// runs whose names contain that word, such as witness.
func TestNewSeeds(t *testing.T) {
	text := os.Getenv("CHAOS_TIME")
	if text == "" {
		t.Skip("make chaos runs it")
	}
	limit, err := time.ParseDuration(text)
	require.NoError(t, err, "CHAOS_TIME")
	chosen := maps.Clone(runs)
	maps.DeleteFunc(chosen, func(name string, _ run) bool {
		return !strings.Contains(strings.ToLower(name), strings.ToLower(os.Getenv("CHAOS_TOPOLOGY")))
	})
	require.NotEmpty(t, chosen, "CHAOS_TOPOLOGY")
	began, longest := time.Now(), time.Duration(0)
	for seed := uint64(began.UnixMicro()); ; seed++ {
		for name := range chosen { // in random order, so that short times cover all of them in turn
			start := time.Now()
			t.Run(name, func(t *testing.T) { try(t, name, seed) })
			longest = max(longest, time.Since(start))
			if t.Failed() || time.Since(began)+longest > limit {
				return
			}
		}
	}
}

// try tries the run of a test with a seed. If it fails, it logs the command that repeats it.
func try(t *testing.T, test string, seed uint64) {
	t.Helper()
	if !t.Run(fmt.Sprint(seed), func(t *testing.T) { runs[test](t, seed) }) {
		t.Logf("again: CHAOS_SEED=%d go test -tags integration ./cluster/clustertest/nemesis -run '^%s$' "+
			"-count=10 -failfast", seed, test)
	}
}

// allKinds has all kinds of faults that are chosen for a topology at once.
func allKinds(name string) run {
	return func(t *testing.T, seed uint64) {
		t.Helper()
		h := topologies[name]
		chaos(t, h, seed, 10*time.Second, history.Options{}, h.chosen()...)
	}
}

// replicas has two to five disposable replicas. It lasts long enough for a second new cluster.
func replicas(t *testing.T, seed uint64) {
	t.Helper()
	h := topologies["replicas"]
	h.nodes = []int{3, 2, 3, 5, 3, 4}[seed/3%6]
	chaos(t, h, seed, 18*time.Second, history.Options{}, h.chosen()...)
}

// storeHistories has mostly faults after which the store lacks confirmed writes.
func storeHistories(t *testing.T, seed uint64) {
	t.Helper()
	h := topologyForHistories(seed)
	chaos(t, h, seed, 18*time.Second, history.Options{}, h.chosen()...)
}

// streamsInHistories has streams beside the same faults.
func streamsInHistories(t *testing.T, seed uint64) {
	t.Helper()
	h := topologyForHistories(seed)
	h.streams = true
	chaos(t, h, seed, 18*time.Second, history.Options{}, h.chosen()...)
}

// topologyForHistories has disposable replicas for two of three seeds, and otherwise named nodes.
func topologyForHistories(seed uint64) topology {
	h := topologies[[]string{"replicas", "replicas", "shared", "replicas", "replicas", "shared-disk"}[seed/2%6]]
	if h.disposable {
		h.nodes = []int{3, 3, 5}[seed/12%3]
	}
	h.kinds = append(slices.Repeat(historyKinds, len(h.kinds)), h.kinds...)
	return h
}

// slowDisks has slow disks on all nodes as every second fault.
func slowDisks(t *testing.T, seed uint64) {
	t.Helper()
	h := topologies[[]string{"disk", "witness", "shared-disk", "five"}[seed/2%4]]
	kinds := h.chosen()
	kinds = append(kinds, slices.Repeat([]nemesis.Kind{"slow-disks"}, len(kinds))...)
	chaos(t, h, seed, 10*time.Second, history.Options{}, kinds...)
}

// narrowLinks has much data on links that carry little.
func narrowLinks(t *testing.T, seed uint64) {
	t.Helper()
	h := topologies[[]string{"memory", "shared-disk", "five", "disk"}[seed%4]]
	kinds := h.chosen()
	for range len(kinds) / 3 {
		kinds = append(kinds, nemesis.Narrow)
	}
	chaos(t, h, seed, 10*time.Second, history.Options{}, kinds...)
}

// powerCuts has power cuts as two of three faults. With CHAOS_DURABILITY=quorum, it shows what
// they lose.
func powerCuts(t *testing.T, seed uint64) {
	t.Helper()
	h := topologies[[]string{"disk", "witness", "disk", "five", "two", "disk"}[seed/2%6]]
	kinds := h.chosen()
	kinds = append(kinds, slices.Repeat(nemesis.PowerKinds(), len(kinds)*2/3)...)
	var err error
	h.durability, err = shoal.ParseDurability(os.Getenv("CHAOS_DURABILITY"))
	require.NoError(t, err)
	chaos(t, h, seed, 10*time.Second, history.Options{}, kinds...)
}

// roamingSessions has faults between the steps with which sessions move.
func roamingSessions(t *testing.T, seed uint64) {
	t.Helper()
	h := topologies[[]string{"memory", "shared", "five", "shared-disk", "disk"}[seed%5]]
	kinds := h.chosen()
	for range len(kinds) / 2 {
		kinds = append(kinds, nemesis.Fade)
	}
	h.roaming = true
	chaos(t, h, seed, 10*time.Second, history.Options{}, kinds...)
}

//go:build integration

package processtest

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

// kinds returns the faults that can happen to a target, or those of them that CHAOS_KINDS contains.
func kinds(p nemesis.Target, redis bool) []nemesis.Kind {
	all := slices.Concat(nemesis.Kinds(), nemesis.DiskKinds())
	switch p.Nodes() {
	case 1:
		all = nemesis.LonelyKinds()
	case 2:
		all = nemesis.PairKinds()
	}
	all = append(all, "disk-error", "no-descriptors")
	if redis {
		all = append(all, nemesis.StoreKinds()...)
		all = append(all, "store-switch")
	}
	if ofShards := nemesis.Possible(p, nemesis.ShardKinds()); len(ofShards) > 0 {
		// About half of the faults happen to the store.
		all = slices.Concat(all, slices.Repeat(ofShards, 5), slices.Repeat(nemesis.StoreKinds(), 2))
	}
	chosen := strings.Split(os.Getenv("CHAOS_KINDS"), ",")
	return slices.DeleteFunc(nemesis.Possible(p, all), func(k nemesis.Kind) bool {
		return chosen[0] != "" && !slices.Contains(chosen, string(k))
	})
}

// withoutCluster is the topology of a single broker with the default store.
const withoutCluster = "single"

// startSingle starts a single broker, which counts as a node without links.
func startSingle(t *testing.T) *proxied {
	t.Helper()
	p := &proxied{processes: newProcesses(t)}
	m := &member{name: nodeName(0), tcp: programtest.FreePorts(t, 1)[0]}
	p.members = []*member{m}
	m.args = []string{
		"-tcp", fmt.Sprint("127.0.0.1:", m.tcp), "-ws", "", "-http", "", "-data-dir", p.Dir(0), "-delayed", "-presence",
		"-conf", write(t, "shoal.yml", logStream),
	}
	p.StartAgain(0)
	p.AwaitServing(0)
	return p
}

// nodesOf returns with how many nodes a seed starts. Of seven seeds, one has a single node, and one
// has two.
func nodesOf(seed uint64) int { return [...]int{3, 1, 3, 3, 2, 3, 3}[seed%7] }

// chaosOfProcesses lets clients work with processes while it causes faults. The nodes are in
// network namespaces if the test has the necessary privileges. Otherwise, or if CHAOS_PROXIES is
// set, there are proxies between them.
func chaosOfProcesses(t *testing.T, topology string, seed uint64, lasts time.Duration) {
	t.Helper()
	sessionsIn, witness := strings.CutSuffix(topology, besideAWitness)
	var s *programtest.Switch
	if os.Getenv("CHAOS_PROXIES") == "" && sessionsIn != withoutCluster {
		s = programtest.StartSwitch(t, outside+1, seed)
	}
	more := []string{
		"-raft-snapshot-bytes", fmt.Sprint(nemesis.SnapshotBytes(seed)),
		"-backlog-window", fmt.Sprint(nemesis.BacklogWindow(seed)), "-delayed", "-presence",
		"-conf", write(t, "shoal.yml", logStream),
	}
	var store *redisServer
	var shards *redisCluster
	nodes := nodesOf(seed)
	if witness {
		more = append(more, witnessFlag)
		nodes = 3
	}
	switch sessionsIn {
	case "Redis":
		store = newRedis(t, s)
		more = append(more, "-storage", "redis://"+store.endpoint.Addr().String())
	case "shards":
		shards = newRedisCluster(t, s, seed)
		nodes = 3
		more = append(more, "-storage", shards.shards.URL())
	}
	var p nemesis.Target
	switch {
	case sessionsIn == withoutCluster:
		p = startSingle(t)
	case s != nil:
		spaced := startSpaced(t, s, nodes, more...)
		spaced.redisServer = store
		p = spaced
		if shards != nil {
			p = spacedShards{spaced, shards}
		}
	default:
		proxied := startProxied(t, nodes, more...)
		proxied.redisServer = store
		p = proxied
		if shards != nil {
			p = proxiedShards{proxied, shards}
		}
	}
	checkTable := writeToATable(t, p, lasts*3/2)
	checkStream := writeToAStream(t, p, lasts*3/2)
	o := nemesis.Options{
		Presence: true,
		Seed:     seed, Kinds: kinds(p, store != nil || shards != nil), Lasts: lasts, Hurry: true, Overlap: seed%2 == 1,
	}
	check := history.Options{SingleBroker: sessionsIn == withoutCluster}
	h := nemesis.RunOn(t, p, o)
	nemesis.Verify(t, h, strings.ReplaceAll(t.Name(), "Chaos", "ChaosOfProcesses"), check)
	checkTable()
	checkStream(h)
}

// TestChaos checks the guarantees for clients of processes while there are faults: SIGKILL,
// SIGTERM and SIGSTOP, links that are interrupted, slow, lossy or reset, restarts after
// milliseconds, deleted or damaged data, failed writes, no free descriptors, and new nodes. The
// sessions are in the replicated log, in a Redis server that all nodes share, or in a Redis Cluster,
// with failovers and resharding, or on the disk of a single broker.
//
// By default it uses fixed seeds. CHAOS_SEED selects one seed. With CHAOS_TIME it uses new seeds
// for that time in total: it starts no run for which the remaining time would not have been enough
// so far. CHAOS_STORE, which is files, Redis, shards or single, selects where the sessions are.
// With +witness after one of the first two, there are two servers and a witness.
// CHAOS_TOPOLOGY=witness selects both of those.
func TestChaos(t *testing.T) {
	t.Parallel()
	run := func(t *testing.T, store string, seed uint64, lasts time.Duration) {
		t.Helper()
		if only := os.Getenv("CHAOS_STORE"); only != "" && only != store {
			return
		}
		ok := t.Run(fmt.Sprint(store, "/", seed), func(t *testing.T) {
			chaosOfProcesses(t, store, seed, lasts)
		})
		if !ok {
			t.Logf("again: CHAOS_STORE=%s CHAOS_SEED=%d go test -C internal/dev -tags integration ./processtest -run '^TestChaos$' -count=3 -failfast", store, seed)
		}
	}
	stores := slices.DeleteFunc(
		[]string{"files", "Redis", "shards", "files" + besideAWitness, "Redis" + besideAWitness, withoutCluster},
		func(name string) bool { return !strings.Contains(name, os.Getenv("CHAOS_TOPOLOGY")) })
	require.NotEmpty(t, stores, "CHAOS_TOPOLOGY")
	if text := os.Getenv("CHAOS_SEED"); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "CHAOS_SEED")
		for _, store := range stores {
			run(t, store, seed, 30*time.Second)
		}
		return
	}
	if text := os.Getenv("CHAOS_TIME"); text != "" {
		limit, err := time.ParseDuration(text)
		require.NoError(t, err, "CHAOS_TIME")
		began, longest := time.Now(), time.Duration(0)
		for seed := uint64(began.UnixMicro()); ; seed++ {
			for _, store := range stores {
				start := time.Now()
				run(t, store, seed, 30*time.Second)
				longest = max(longest, time.Since(start))
				if t.Failed() || time.Since(began)+longest > limit {
					return
				}
			}
		}
	}
	longtest.Only(t, "three processes for a minute")
	run(t, "files", 13, 6*time.Second)
	run(t, "Redis", 7, 6*time.Second)
	run(t, "files"+besideAWitness, 2, 6*time.Second)
	run(t, withoutCluster, 1798802861981111, 30*time.Second) // two kills within half a second
}

//go:build integration

package processtest

import (
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// redisCluster is a Redis Cluster of three primaries with a replica each, which all nodes share.
// The faults of nemesis.Stores happen to one of its servers.
type redisCluster struct {
	t      *testing.T
	shards *testservers.Shards

	turn   sync.Mutex // held from the beginning of a fault until the cluster is whole again
	rng    *rand.Rand
	struck *testservers.Server
}

var _ nemesis.Stores = (*redisCluster)(nil)

// newRedisCluster starts the servers on a host without a node.
func newRedisCluster(t *testing.T, s *programtest.Switch, seed uint64) *redisCluster {
	t.Helper()
	shards := &testservers.Shards{Primaries: 3, Replicas: true, Valkey: seed%3 == 2, Host: outsideOf(s)}
	return &redisCluster{t: t, shards: shards.Start(t), rng: rand.New(rand.NewPCG(seed, 0))}
}

func (r *redisCluster) primaries() []*testservers.Server {
	list := slices.DeleteFunc(slices.Clone(r.shards.Servers), func(s *testservers.Server) bool {
		return !s.IsPrimary()
	})
	r.rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// begin starts a fault, and returns its server: a primary, or any if orReplica is set.
func (r *redisCluster) begin(orReplica bool) *testservers.Server {
	r.turn.Lock()
	r.struck = r.primaries()[0]
	if orReplica && r.rng.IntN(2) == 0 {
		r.struck = r.shards.Servers[r.rng.IntN(len(r.shards.Servers))]
	}
	return r.struck
}

// end ends a fault when the cluster is whole, and the nodes have had the time to count a replica.
func (r *redisCluster) end() {
	defer r.turn.Unlock()
	r.shards.AwaitWhole()
	time.Sleep(replicaCounted)
	r.shards.AwaitWhole() // a primary that comes back learns late that it is a replica now
}

func (r *redisCluster) CrashStore() { r.begin(true).Kill() }

func (r *redisCluster) StoreBack() {
	r.struck.Start()
	r.end()
}

func (r *redisCluster) StallStore(stalled bool) {
	if stalled {
		r.begin(true).Signal(syscall.SIGSTOP)
		return
	}
	r.struck.Signal(syscall.SIGCONT)
	r.end()
}

func (r *redisCluster) EmptyStore() {
	mustSay(r.t, r.begin(false), "FLUSHALL")
	r.end()
}

func (r *redisCluster) FillStore(full bool) {
	if full {
		mustSay(r.t, r.begin(false), "CONFIG SET maxmemory 1")
		return
	}
	mustSay(r.t, r.struck, "CONFIG SET maxmemory 0")
	r.end()
}

func (r *redisCluster) Reshard() {
	r.begin(false)
	primaries := r.primaries()
	r.shards.Reshard(primaries[0], primaries[1], 400)
	r.end()
}

// SwitchPrimary lets a replica take over. StallStore has the primary that stands still.
func (r *redisCluster) SwitchPrimary(time.Duration) {
	r.begin(false)
	defer r.end()
	next := r.shards.Servers[slices.IndexFunc(r.shards.Servers, func(s *testservers.Server) bool {
		return !s.IsPrimary()
	})]
	require.Eventually(r.t, func() bool {
		_, _ = next.Redis("CLUSTER", "FAILOVER") // it is repeated until it has worked
		return next.IsPrimary()
	}, timelimit.Of(time.Minute), 500*time.Millisecond, "the replica does not take over")
}

func (r *redisCluster) KillPrimary() (await func()) {
	r.begin(false).Kill()
	return func() {
		require.Eventually(r.t, func() bool { return len(r.primaries()) == 3 }, timelimit.Of(time.Minute),
			50*time.Millisecond, "no replica takes over")
		r.StoreBack()
	}
}

// These are clusters of processes with the faults of a Redis Cluster.
type (
	spacedShards struct {
		*spaced
		*redisCluster
	}
	proxiedShards struct {
		*proxied
		*redisCluster
	}
)

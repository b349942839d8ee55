//go:build integration

package redis_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

func (c *nodes) awaitHealth(want shoal.Health) (problems string) {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		status, err := c.brokers[0].ClusterStatus(c.t.Context())
		problems = strings.Join(status.Problems, "\n")
		return err == nil && status.Health == want
	}, timelimit.Of(30*time.Second), 50*time.Millisecond, "the health is not %s", want)
	return problems
}

// The replica is cut off, the primary confirms messages alone, and then the replica takes over.
func TestQueuesOutliveAFailoverToAReplicaThatWasCutOff(t *testing.T) {
	t.Parallel()
	forEachSetUp(t, "", func(t *testing.T, start func(*testservers.Server) *nodes) {
		// A node keeps 32 MiB in any case, and a queue in memory may have only 64 MiB.
		const before, messages = 140, 320
		args := []string{"--appendfsync", "no", "--repl-diskless-sync-delay", "0"}
		primary, replica := testservers.Redis(t, args...), testservers.Redis(t, args...)
		replica.Follow(primary)
		c := start(primary)
		c.leaveSubscriber()
		for i := range messages {
			if i == before {
				c.awaitHealth(shoal.HealthOK)
				replica.Promote()
			}
			c.publish(largePayload(i))
		}
		primary.Follow(replica) // which replaces its data
		primary.Promote()
		sub := c.connect(0, "sub", false)
		for i := range messages {
			sub.ExpectPublish("t", largePayload(i))
		}
		require.Contains(t, c.awaitHealth(shoal.HealthDegraded), "0 of the 1 replicas")
		replica.Follow(primary)
		c.awaitHealth(shoal.HealthOK)
	})
}

// After a failover, the new primary of a shard has fewer replicas than the old one had.
func TestAShardIsDegradedAfterItsFailover(t *testing.T) {
	t.Parallel()
	shards := (&testservers.Shards{Primaries: 1, Replicas: true, Args: steady}).Start(t)
	shards.AwaitWhole()
	store := openStore(t, "redis://"+shards.Servers[1].Addr()+"/0")
	require.Empty(t, store.Degraded())
	shards.Servers[0].Kill()
	must(t, shards.Servers[1], "CLUSTER", "FAILOVER", "TAKEOVER")
	require.Eventually(t, func() bool { return strings.Contains(store.Degraded(), shards.Servers[1].Addr()) },
		timelimit.Of(time.Minute), 20*time.Millisecond)
}

// INFO still lists a replica that has just been cut off.
func TestNoCommitReturnsWithoutAReplicaBeforeTheStoreIsDegraded(t *testing.T) {
	t.Parallel()
	primary, replica := withoutFile(t), withoutFile(t)
	replica.Follow(primary)
	store := openStore(t, "redis://"+primary.Addr())
	require.NoError(t, put(t.Context(), store, "both"))
	replica.Suspend()
	require.NoError(t, put(t.Context(), store, "alone"))
	require.Contains(t, store.Degraded(), "0 of the 1 replicas")
	require.Contains(t, store.Advice(), store.Degraded(), "the log has it too")
	replica.Resume()
	require.Eventually(t, func() bool { return store.Degraded() == "" },
		timelimit.Of(30*time.Second), 20*time.Millisecond)
}

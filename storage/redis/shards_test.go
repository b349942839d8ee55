//go:build integration

package redis_test

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/redis"
)

// startOnShards starts nodes that share a Redis Cluster, or a single broker if n is 0.
func startOnShards(t *testing.T, shards *testservers.Shards, n int, more ...shoal.Option) *nodes {
	t.Helper()
	if n > 0 {
		return startNodesWith(t, shards.Servers[0],
			func(*redis.Store) shoal.Storage { return redis.Open(shards.URL()) }, n, more...)
	}
	more = append(more, shoal.WithAnonymous(), shoal.WithStorage(redis.Open(shards.URL())))
	b, err := shoal.New(more...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	c := &nodes{t: t, brokers: []*shoal.Broker{b}}
	t.Cleanup(c.stop)
	return c
}

// steady keeps a busy machine from looking like a failure to the servers.
var steady = []string{"--cluster-node-timeout", "60000", "--appendfsync", "everysec"}

// sleeper creates a session that subscribes to its own name, and whose client is offline.
func (c *nodes) sleeper(node int, id string) {
	c.t.Helper()
	cl := c.connect(node, id, true)
	cl.Subscribe(1, id)
	cl.Disconnect()
}

func (c *nodes) publisher(node int, id string) *mqtttest.Client {
	c.t.Helper()
	cl := c.dial(node)
	cl.Connect(&packets.Connect{ClientID: id, CleanStart: true})
	return cl
}

func (c *nodes) awaitProblem(text string) {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		s, err := c.brokers[0].ClusterStatus(c.t.Context())
		return err == nil && strings.Contains(strings.Join(s.Problems, "\n"), text)
	}, timelimit.Of(time.Minute), 50*time.Millisecond, "the status does not say %q", text)
}

// A shard is added, gets slots, gives them back and is removed, while messages are published.
func TestReshardingRefusesAndLosesNothing(t *testing.T) {
	longtest.Only(t, "hundreds of slots move")
	t.Parallel()
	type shape struct {
		nodes  int
		valkey bool
	}
	shapes := map[string]shape{"nodes": {2, false}, "broker": {0, false}, "Valkey": {2, true}}
	for name, shape := range longtest.Cases(t, shapes, "nodes") {
		t.Run(name, func(t *testing.T) {
			shards := (&testservers.Shards{Primaries: 2, Valkey: shape.valkey, Args: steady}).Start(t)
			c := startOnShards(t, shards, shape.nodes)
			const sessions = 200
			for i := range sessions {
				c.sleeper(i, fmt.Sprint("s", i))
			}
			var over atomic.Bool
			var wg sync.WaitGroup
			defer wg.Wait()
			defer over.Store(true)
			pub := c.publisher(0, "pub")
			sent := 0
			wg.Go(func() {
				for ; !over.Load() || sent < sessions; sent++ {
					code := pub.Publish(1, fmt.Sprint("s", sent%sessions), strconv.Itoa(sent))
					if code != packets.Success {
						t.Errorf("message %d is refused with %v", sent, code)
						return
					}
					time.Sleep(2 * time.Millisecond)
				}
			})
			slots := longtest.Or(t, 300, 2000)
			added := shards.Add()
			shards.Reshard(shards.Servers[0], added, slots)
			require.Contains(t, added.RedisInfo("keyspace"), "keys=", "no session has moved")
			shards.Reshard(added, shards.Servers[1], slots)
			shards.Remove(added)
			over.Store(true)
			wg.Wait()

			c.stop() // only Redis has the messages now
			c = startOnShards(t, shards, shape.nodes)
			for i := range sessions {
				sub := c.connect(i, fmt.Sprint("s", i), false)
				for number := i; number < sent; number += sessions {
					require.Equal(t, strconv.Itoa(number), string(sub.Receive().Payload))
				}
				sub.Disconnect()
			}
		})
	}
}

// sessionOn returns a ClientID whose session is on a server.
func sessionOn(store *redis.Store, server *testservers.Server, prefix string) string {
	for i := 0; ; i++ {
		if id := fmt.Sprint(prefix, i); store.ShardOf("session/"+id) == server.Addr() {
			return id
		}
	}
}

// A slot that is left open, and a shard that is down, concern only their sessions.
func TestTroubleStaysWithItsSessions(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "waits twice until messages are refused")
	shards := (&testservers.Shards{Primaries: 2, Args: steady}).Start(t)
	one, two := shards.Servers[0], shards.Servers[1]
	c := startOnShards(t, shards, 2, shoal.WithRefusalCodes())
	store := openStore(t, shards.URL())
	sick := sessionOn(store, one, "sick")
	neighbour := sessionOn(store, one, "neighbour")
	other := sessionOn(store, two, "other")
	for _, id := range []string{sick, neighbour, other} {
		c.sleeper(0, id)
	}
	refusedWhile := func(well string) {
		t.Helper()
		toSick, toWell := c.publisher(1, "to-sick"), c.publisher(1, "to-well")
		for range 2 { // the first one waits, the second one does not
			p := &packets.Publish{TopicName: sick, QoS: 1}
			toSick.PublishAsync(p)
			for range 20 {
				require.Equal(t, packets.Success, toWell.Publish(1, well, "goes on"))
			}
			require.True(t, toSick.Published(p).IsError())
		}
	}
	recovers := func() {
		t.Helper()
		pub := c.publisher(1, "to-sick")
		require.Eventually(t, func() bool { return pub.Publish(1, sick, "again") == packets.Success },
			timelimit.Of(time.Minute), 50*time.Millisecond)
	}

	answer, err := one.Redis("CLUSTER", "KEYSLOT", "shoal:{session/"+sick+"}")
	require.NoError(t, err)
	slot := strings.TrimPrefix(answer, ":")
	must(t, two, "CLUSTER", "SETSLOT", slot, "IMPORTING", one.ID())
	must(t, one, "CLUSTER", "SETSLOT", slot, "MIGRATING", two.ID())
	refusedWhile(neighbour)
	c.awaitProblem("shard slot " + slot + " of the store is failing")
	must(t, one, "CLUSTER", "SETSLOT", slot, "STABLE")
	must(t, two, "CLUSTER", "SETSLOT", slot, "STABLE")
	recovers()

	one.Kill()
	refusedWhile(other)
	c.awaitProblem("shard " + one.Addr() + " of the store is failing")
	late := openStore(t, shards.URL())
	require.Contains(t, strings.Join(late.Advice(), "\n"), "the settings of "+one.Addr()+" are unchecked")
	require.NoError(t, late.Scan(t.Context(), "session/"+other, nil, func(_, _ []byte) error { return nil }))
	one.Start()
	recovers()
}

func put(ctx context.Context, store *redis.Store, value string) error {
	_, err := store.CommitFenced(ctx, []shoal.Op{
		{Space: "s", Key: []byte("k"), Value: []byte("replaced")},
		{Space: "s", Key: []byte("k"), Value: []byte(value)},
	}, map[string]shoal.Fence{"s": {Epoch: 1}})
	return err
}

func withReplica(t *testing.T, start func(testing.TB, ...string) *testservers.Server, args ...string,
) (primary, replica *testservers.Server) {
	t.Helper()
	primary = start(t, append(args, "--repl-diskless-sync-delay", "0")...)
	replica = start(t, append(args, "--replicaof", "127.0.0.1", strconv.Itoa(primary.Port()))...)
	require.Eventually(t, func() bool {
		return strings.Contains(replica.RedisInfo("replication"), "master_link_status:up") &&
			strings.Contains(primary.RedisInfo("replication"), "state=online")
	}, timelimit.Of(time.Minute), 20*time.Millisecond)
	return primary, replica
}

// awaitWaits returns when a commit waits for a replica, which it leaves stopped.
func awaitWaits(t *testing.T, store *redis.Store, primary, replica *testservers.Server) {
	t.Helper()
	require.Eventually(t, func() bool {
		replica.Signal(syscall.SIGSTOP)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		must(t, primary, "CONFIG", "RESETSTAT")
		if put(ctx, store, "lacks a replica") != nil &&
			strings.Contains(primary.RedisInfo("commandstats"), "cmdstat_wait:") {
			return true
		}
		replica.Signal(syscall.SIGCONT)
		return false
	}, timelimit.Of(time.Minute), 300*time.Millisecond, "commits do not wait for the replica")
}

// A commit waits for a replica, goes on without one that stays away, and waits for it again when it
// is back.
func TestCommitWaitsForReplicasThatAreUp(t *testing.T) {
	t.Parallel()
	type start func(t *testing.T) (url string, primary, replica *testservers.Server)
	for name, start := range longtest.Cases(t, map[string]start{
		"without INFO": func(t *testing.T) (string, *testservers.Server, *testservers.Server) {
			primary, replica := withReplica(t, testservers.Redis)
			must(t, primary, restricted...)
			return "redis://app:pw@" + primary.Addr(), primary, replica
		},
		"Sentinel": func(t *testing.T) (string, *testservers.Server, *testservers.Server) {
			primary, replica := withReplica(t, testservers.Valkey)
			sentinel := testservers.Sentinel(t, primary, "sentinel down-after-milliseconds main 60000")
			return "redis://" + sentinel.Addr() + "?master_set=main", primary, replica
		},
		"cluster": func(t *testing.T) (string, *testservers.Server, *testservers.Server) {
			shards := (&testservers.Shards{Primaries: 1, Replicas: true, Args: steady}).Start(t)
			return shards.URL(), shards.Servers[0], shards.Servers[1]
		},
	}, "cluster") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url, primary, replica := start(t)
			store := openStore(t, url)
			for range 2 {
				awaitWaits(t, store, primary, replica)
				require.NoError(t, put(t.Context(), store, "without the replica"))
				replica.Signal(syscall.SIGCONT)
			}
		})
	}
}

func TestCommitWithoutWait(t *testing.T) {
	t.Parallel()
	primary, _ := withReplica(t, testservers.Redis)
	must(t, primary, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-wait")
	for _, store := range []*redis.Store{
		openStore(t, "redis://"+primary.Addr(), redis.WithReplicas(0)),
		openStore(t, "redis://app:pw@"+primary.Addr()),
	} {
		require.NoError(t, put(t.Context(), store, "at once"))
		require.NotRegexp(t, "cmdstat_wait:calls=[1-9]", primary.RedisInfo("commandstats"))
	}
}

func TestForbiddenWaitIsReported(t *testing.T) {
	t.Parallel()
	primary, _ := withReplica(t, testservers.Redis)
	must(t, primary, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all")
	url := "redis://app:pw@" + primary.Addr()
	earlier := openStore(t, url)
	require.Empty(t, earlier.Advice())
	must(t, primary, "ACL", "SETUSER", "app", "-wait")
	require.Contains(t, fmt.Sprint(openStore(t, url).Advice()), "+wait")
	require.Empty(t, openStore(t, url, redis.WithReplicas(0)).Advice())
	require.NoError(t, put(t.Context(), earlier, "without waiting"))
	require.Contains(t, fmt.Sprint(earlier.Advice()), "+wait")
}

// After Sentinel's failover, commits go to the new primary, which has the confirmed ones.
func TestSentinelFailover(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "Sentinel takes seconds to notice")
	primary, replica := withReplica(t, testservers.Redis)
	sentinel := testservers.Sentinel(t, primary, "sentinel known-replica main 127.0.0.1 "+strconv.Itoa(replica.Port()))
	store := openStore(t, "redis://"+sentinel.Addr()+"?master_set=main")
	require.NoError(t, put(t.Context(), store, "confirmed"))
	primary.Kill()
	var got string
	require.Eventually(t, func() bool {
		return replica.IsPrimary() && store.Scan(t.Context(), "s", nil, func(_, value []byte) error {
			got = string(value)
			return nil
		}) == nil
	}, timelimit.Of(2*time.Minute), 100*time.Millisecond)
	require.Equal(t, "confirmed", got)
	require.Eventually(t, func() bool { return put(t.Context(), store, "later") == nil }, timelimit.Of(time.Minute),
		100*time.Millisecond)
}

func TestSync(t *testing.T) {
	t.Parallel()
	primary, replica := withReplica(t, testservers.Valkey, "--appendfsync", "everysec")
	store := openStore(t, "redis://"+primary.Addr())
	syncs := func() bool { return store.Sync(t.Context(), "") == nil }
	require.NoError(t, put(t.Context(), store, "v"))
	require.Eventually(t, syncs, timelimit.Of(time.Minute), time.Millisecond)
	require.Contains(t, primary.RedisInfo("commandstats"), "cmdstat_waitaof:")

	// Servers that write no log are not waited for.
	for _, server := range []*testservers.Server{replica, primary} {
		must(t, server, "CONFIG", "SET", "appendonly", "no")
		require.NoError(t, put(t.Context(), store, "v"))
		require.Eventually(t, syncs, timelimit.Of(time.Minute), time.Millisecond)
	}
	// Redis has WAITAOF from 7.2 on.
	require.NoError(t, openStore(t, "redis://"+testservers.Redis(t).Addr()).Sync(t.Context(), ""))
}

// A kill could store the packet identifier of the publisher on one shard, and not the message on
// the other.
func TestSingleBrokerRefusesQoS2OfPersistentSessions(t *testing.T) {
	t.Parallel()
	const remedy = "cluster of one node"
	shards := (&testservers.Shards{Primaries: 2, Args: steady}).Start(t)
	c := startOnShards(t, shards, 0)
	sub := c.connect(0, "sub", true)
	sub.Subscribe(2, "t")
	sub.Disconnect()
	c.sleeper(0, "t") // it shares the large body
	require.Equal(t, packets.Success, c.publisher(0, "clean").Publish(2, "t", "clean"))

	pub := c.connect(0, "pub", true)
	large := strings.Repeat("QoS 1", 1000)
	require.Equal(t, packets.Success, pub.Publish(1, "t", large))
	pub.PublishAsync(&packets.Publish{QoS: 2, TopicName: "t", Payload: []byte("refused")})
	answer := pub.Expect(packets.TypePubRec).(*packets.PubRec)
	require.Equal(t, packets.ImplementationSpecificError, answer.ReasonCode)
	require.Contains(t, answer.Properties.ReasonString.Value, "QoS 1")
	status, err := c.brokers[0].ClusterStatus(t.Context())
	require.NoError(t, err)
	require.Contains(t, strings.Join(status.Warnings, "\n"), remedy)

	var backup bytes.Buffer
	_, err = c.brokers[0].Backup(t.Context(), &backup, shoal.BackupOptions{})
	require.NoError(t, err)
	c.stop()
	c = startNodesWith(t, shards.Servers[0], func(*redis.Store) shoal.Storage {
		return redis.Open(shards.URL(), redis.WithPrefix("next"))
	}, 1)
	_, err = c.brokers[0].Restore(t.Context(), &backup, shoal.BackupOptions{TempDir: t.TempDir()})
	require.NoError(t, err)
	require.Equal(t, packets.Success, c.connect(0, "pub", false).Publish(2, "t", "accepted"))
	sub = c.connect(0, "sub", false)
	sub.Manual = true
	for _, payload := range []string{"clean", large, "accepted"} {
		require.Equal(t, payload, string(sub.Receive().Payload))
	}
}

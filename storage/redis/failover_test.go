//go:build integration

package redis_test

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/redis"
)

func requireValue(t *testing.T, store *redis.Store, want string) {
	t.Helper()
	var got string
	require.NoError(t, store.Scan(t.Context(), "s", nil, func(_, value []byte) error {
		got = string(value)
		return nil
	}))
	require.Equal(t, want, got)
}

// No commit fails in a planned failover, however the servers name each other, and although the URL
// has only a replica.
func TestPlannedFailover(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "three Redis Clusters")
	for _, endpoint := range []string{"ip", "hostname", "unknown-endpoint"} {
		t.Run(endpoint, func(t *testing.T) {
			shards := (&testservers.Shards{Primaries: 1, Replicas: true, Args: append([]string{
				"--cluster-announce-hostname", "localhost", "--cluster-preferred-endpoint-type", endpoint,
			}, steady...)}).Start(t)
			store := openStore(t, "redis://"+shards.Servers[1].Addr()+"/0")
			for _, next := range []*testservers.Server{shards.Servers[1], shards.Servers[0]} {
				shards.AwaitWhole()
				require.Eventually(t, func() bool {
					_, _ = next.Redis("CLUSTER", "FAILOVER") // it is repeated until it has worked
					for i := range 50 {
						require.NoError(t, put(t.Context(), store, strconv.Itoa(i)))
					}
					return next.IsPrimary()
				}, timelimit.Of(time.Minute), 200*time.Millisecond)
				require.NoError(t, put(t.Context(), store, next.Addr()))
				requireValue(t, store, next.Addr())
			}
		})
	}
}

// Some managed services give the new primary the address of the old one, which stays connected and
// redirects to that address.
func TestFailoverBehindOneAddress(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "a Redis Cluster")
	shards := (&testservers.Shards{Primaries: 1, Replicas: true, Args: steady}).Start(t)
	old, next := shards.Servers[0], shards.Servers[1]
	endpoint := testservers.NewEndpoint(t, old)
	addr := endpoint.Addr()
	for _, server := range shards.Servers {
		must(t, server, "CONFIG", "SET", "cluster-announce-port", strconv.Itoa(addr.Port))
	}
	require.Eventually(t, func() bool {
		return !strings.Contains(old.RedisNodes(), next.Addr()+"@")
	}, timelimit.Of(time.Minute), 20*time.Millisecond)
	store := openStore(t, "redis://"+addr.String(), redis.WithReplicas(0))
	require.NoError(t, put(t.Context(), store, "before"))

	endpoint.LeadTo(next)
	must(t, next, "CLUSTER", "FAILOVER", "TAKEOVER")
	require.Eventually(t, func() bool {
		answer, _ := old.Redis("SET", "k", "v")
		return strings.HasSuffix(answer, " "+addr.String())
	}, timelimit.Of(time.Minute), 20*time.Millisecond)
	require.NoError(t, put(t.Context(), store, "after"))
	requireValue(t, store, "after")
}

// commitUntilTheEnd commits again and again, with the patience of a single broker.
func commitUntilTheEnd(t *testing.T, store *redis.Store) {
	var running sync.WaitGroup
	t.Cleanup(func() {
		require.NoError(t, store.Close())
		running.Wait()
	})
	running.Go(func() {
		for t.Context().Err() == nil {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			now := time.Now().AppendFormat(nil, time.RFC3339Nano)
			err := store.Commit(ctx, []shoal.Op{{Space: "s", Key: []byte("k"), Value: now}})
			cancel()
			pause := 10 * time.Millisecond
			if err != nil {
				pause = time.Second
			}
			syncx.Sleep(t.Context(), pause)
		}
	})
}

// awaitCommits waits until a server has got the second of two commits that start from now on, so
// that the first has returned. The limit is below the ten seconds after which the library gives up
// a silent connection.
func awaitCommits(t *testing.T, on *testservers.Server) {
	t.Helper()
	began := time.Now()
	var first string
	require.Eventually(t, func() bool {
		value := on.RedisText("HGET", "shoal:{s}:entries", "k")
		at, err := time.Parse(time.RFC3339Nano, value)
		if err == nil && at.After(began) && first == "" {
			first = value
		}
		return err == nil && first != "" && value != first
	}, timelimit.Of(8*time.Second), 20*time.Millisecond)
	t.Logf("commits reach %s after %v", on.Addr(), time.Since(began))
}

func TestCommitsFollowThePrimary(t *testing.T) {
	t.Parallel()
	for name, start := range longtest.Cases(t, testservers.Failovers(), "one address, demoted") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := start(t)
			commitUntilTheEnd(t, openStore(t, f.URL))
			awaitCommits(t, f.Old)
			f.Happen()
			awaitCommits(t, f.Next)
		})
	}
}

// Nobody tells the old primary, which goes on confirming writes without its replica.
func TestCommitsLeaveAPrimaryThatWasReplaced(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "the replica is missed after two seconds")
	old, next := withReplica(t, testservers.Redis)
	endpoint := testservers.NewEndpoint(t, old)
	store := openStore(t, "redis://"+endpoint.Addr().String())
	require.NoError(t, put(t.Context(), store, "before"))
	next.Promote()
	endpoint.LeadTo(next)
	require.NoError(t, put(t.Context(), store, "after"))
	require.Equal(t, "after", next.RedisText("HGET", "shoal:{s}:entries", "k"))
}

// A replica may lack what was confirmed, which the nodes would take for a loss.
func TestScanDoesNotReadFromAReplica(t *testing.T) {
	t.Parallel()
	old, next := withReplica(t, testservers.Redis)
	endpoint := testservers.NewEndpoint(t, old)
	store := openStore(t, "redis://"+endpoint.Addr().String())
	require.NoError(t, put(t.Context(), store, "before"))
	requireValue(t, store, "before")
	next.Promote()
	must(t, old, "REPLICAOF", "127.0.0.1", strconv.Itoa(testports.Reserve(t, 1)[0])) // stays behind
	endpoint.LeadTo(next)
	require.NoError(t, put(t.Context(), openStore(t, "redis://"+next.Addr()), "after"))
	requireValue(t, store, "after")
}

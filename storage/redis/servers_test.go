//go:build integration

package redis_test

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/redis"
)

func openStore(t *testing.T, url string, opts ...redis.Option) *redis.Store {
	t.Helper()
	store := redis.Open(url, opts...)
	require.NoError(t, store.Open(t.Context()))
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

// requireUsable commits with and without a Fence, and lists the Spaces.
func requireUsable(t *testing.T, store *redis.Store) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var want, got []string
	for i := range 10 { // for several servers of a Redis Cluster
		plain, fenced := fmt.Sprint("plain", i), fmt.Sprint("fenced", i)
		_, err := store.CommitFenced(ctx, []shoal.Op{
			{Space: plain, Key: []byte("k"), Value: []byte("v")},
			{Space: fenced, Key: []byte("k"), Value: []byte("v")},
		}, map[string]shoal.Fence{fenced: {Epoch: 1}})
		require.NoError(t, err)
		want = append(want, plain, fenced)
	}
	require.NoError(t, store.Spaces(ctx, "", func(space string) error {
		got = append(got, space)
		return nil
	}))
	require.ElementsMatch(t, want, got)
}

func must(t *testing.T, server *testservers.Server, words ...string) {
	t.Helper()
	answer, err := server.Redis(words...)
	require.NoError(t, err)
	require.Equal(t, "+OK", answer)
}

// restricted creates a user with the permissions that managed services usually
// give.
var restricted = []string{"ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-@dangerous"}

func TestContractValkey(t *testing.T) {
	longtest.Only(t, "the whole contract with a third kind of server")
	t.Parallel()
	contract(t, "redis://"+testservers.Valkey(t).Addr())
}

func TestUserWithoutDangerousCommands(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(testing.TB, ...string) *testservers.Server{
		"Redis": testservers.Redis, "Valkey": testservers.Valkey,
	} {
		t.Run(name, func(t *testing.T) {
			server := start(t)
			must(t, server, restricted...)
			store := openStore(t, "redis://app:pw@"+server.Addr())
			requireUsable(t, store)
			must(t, server, "SCRIPT", "FLUSH")
			requireUsable(t, store)
		})
	}
}

func TestRedisClusterWithADeadReplica(t *testing.T) {
	longtest.Only(t, "it starts a Redis Cluster")
	t.Parallel()
	nodes := testservers.RedisCluster(t)
	for _, n := range nodes {
		must(t, n, restricted...)
		must(t, n, "CONFIG", "SET", "repl-ping-replica-period", "1")
	}
	url := "redis://app:pw@" + nodes[0].Addr()
	require.Eventually(t, func() bool { // replicas are announced after a ping of their primary
		c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{nodes[0].Addr()}})
		require.NoError(t, err)
		defer c.Close()
		return c.Nodes()[nodes[3].Addr()] != nil
	}, timelimit.Of(time.Minute), 50*time.Millisecond)
	store := openStore(t, url)
	requireUsable(t, store)
	nodes[3].Kill()
	requireUsable(t, store)
	requireUsable(t, openStore(t, url))
}

// Before Redis 7, INFO with several sections is a syntax error.
func TestInfoHasOneSection(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t, "--slowlog-log-slower-than", "0")
	must(t, server, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-config")
	store := openStore(t, "redis://app:pw@"+server.Addr())
	require.Empty(t, store.Advice())
	runs, err := store.Runs(t.Context())
	require.NoError(t, err)
	require.Len(t, runs, 1)

	c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{server.Addr()}})
	require.NoError(t, err)
	defer c.Close()
	log, err := c.Do(t.Context(), c.B().SlowlogGet().Count(100).Build()).ToArray()
	require.NoError(t, err)
	infos := 0
	for _, entry := range log {
		fields, err := entry.ToArray()
		require.NoError(t, err)
		words, err := fields[3].AsStrSlice()
		require.NoError(t, err)
		if words[0] == "INFO" {
			infos++
			require.LessOrEqual(t, len(words), 2, words)
		}
	}
	require.NotZero(t, infos)
}

func TestSentinelWithPasswordAndTLS(t *testing.T) {
	t.Parallel()
	authority := authtest.NewAuthority(t)
	issued := authority.Issue(t, nil)
	ca, cert, key := authority.Files(t, &issued)
	port := strconv.Itoa(testports.Reserve(t, 1)[0])
	testservers.Sentinel(t, testservers.Redis(t), "requirepass se/cret", "tls-port "+port,
		"tls-cert-file "+cert, "tls-key-file "+key, "tls-ca-cert-file "+ca, "tls-auth-clients no")
	requireUsable(t, openStore(t,
		"redis://127.0.0.1:"+port+"?master_set=main&sentinel_tls=true&sentinel_password=se%2Fcret",
		redis.WithClientOption(func(o *rueidis.ClientOption) {
			require.NotNil(t, o.Sentinel.TLSConfig)
			o.Sentinel.TLSConfig.RootCAs = authority.Pool
		})))
}

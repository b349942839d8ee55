//go:build integration

package redis_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/redis"
)

// commitAt commits operations on a Space with a Fence, and reports whether that was stale.
func commitAt(t *testing.T, store *redis.Store, epoch uint64, op shoal.Op) bool {
	t.Helper()
	stale, err := store.CommitFenced(t.Context(), []shoal.Op{op},
		map[string]shoal.Fence{op.Space: {Epoch: epoch}})
	require.NoError(t, err)
	return len(stale) > 0
}

// A full server evicts all keys that expire. The Fence of an ended session must not be among them.
func TestVolatilePolicyEvictsNothing(t *testing.T) {
	eachServer(t, func(t *testing.T, start startServer) {
		server := start(t, "--maxmemory-policy", "volatile-lru")
		store := openStore(t, "redis://"+server.Addr())
		require.False(t, commitAt(t, store, 2, shoal.Op{Space: "ended"}))
		require.NoError(t, store.Sync(t.Context(), ""))
		must(t, server, "CONFIG", "SET", "maxmemory", "1")
		mustPut(t, store, "k")
		require.True(t, store.Full(t.Context()))
		late := shoal.Op{Space: "ended", Key: []byte("k"), Value: []byte("late")}
		require.True(t, commitAt(t, store, 1, late), "the earlier owner could write")
		require.Contains(t, server.RedisInfo("stats"), "evicted_keys:0")
	})
}

func TestSweepDeletesOnlyOldFencesOfEmptySpaces(t *testing.T) {
	longtest.Only(t, "it starts a Redis Cluster")
	t.Parallel()
	for name, start := range map[string]func(*testing.T) string{
		"one server":    func(t *testing.T) string { return testservers.Redis(t).Addr() },
		"Redis Cluster": func(t *testing.T) string { return testservers.RedisCluster(t)[0].Addr() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := "redis://" + start(t)
			store := openStore(t, url, redis.WithPrefix("[a*]:"))
			neighbour := openStore(t, url, redis.WithPrefix("a:"))
			spaces := strings.Fields("a b c d e f {g}:fence h:void:1")
			for _, space := range spaces {
				commitAt(t, store, 2, shoal.Op{Space: "old " + space})
				commitAt(t, neighbour, 2, shoal.Op{Space: "old " + space})
				commitAt(t, store, 2, shoal.Op{Space: "used " + space, Key: []byte("k"), Value: []byte("v")})
			}
			between := time.Now()
			for _, space := range spaces {
				commitAt(t, store, 2, shoal.Op{Space: "new " + space})
			}
			require.NoError(t, store.Sweep(t.Context(), between.Add(shoal.FenceTime)))
			for _, space := range spaces {
				require.False(t, commitAt(t, store, 1, shoal.Op{Space: "old " + space}))
				require.True(t, commitAt(t, neighbour, 1, shoal.Op{Space: "old " + space}))
				require.True(t, commitAt(t, store, 1, shoal.Op{Space: "used " + space}))
				require.True(t, commitAt(t, store, 1, shoal.Op{Space: "new " + space}))
			}
		})
	}
}

func TestSweepDeletesOldVoidKeys(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	store := openStore(t, "redis://"+server.Addr())
	mustPut(t, store, "before")
	server.Kill()
	require.Error(t, store.Commit(t.Context(), []shoal.Op{{Space: "s"}}))
	server.Start()
	mustPut(t, store, "after")
	store = openStore(t, "redis://"+server.Addr()) // the other one may still have broken connections
	do := console(t, server.Addr())
	voidKeysAfter := func(d time.Duration) []string {
		require.NoError(t, store.Sweep(t.Context(), time.Now().Add(d)))
		keys, err := do("KEYS", "*:void:*").AsStrSlice()
		require.NoError(t, err)
		return keys
	}
	require.NotEmpty(t, voidKeysAfter(time.Hour))
	require.Contains(t, server.RedisInfo("keyspace"), ",expires=0,")
	require.Empty(t, voidKeysAfter(shoal.FenceTime))
	requireKeys(t, store, "after", "before")
}

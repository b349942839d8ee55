//go:build integration

package redis_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/redis"
)

// notLastFile is what Redis prints when it finds a transaction without an end before a rewrite.
const notLastFile = "the truncated file is not the last file"

// eachServer runs a test with Redis and with Valkey.
func eachServer(t *testing.T, test func(t *testing.T, start startServer)) {
	t.Parallel()
	for name, start := range map[string]startServer{
		"Redis": testservers.Redis, "Valkey": testservers.Valkey,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start)
		})
	}
}

type startServer func(testing.TB, ...string) *testservers.Server

// mustPut stores an entry, as soon as the store has found its server again.
func mustPut(t *testing.T, store *redis.Store, key string) {
	t.Helper()
	ops := []shoal.Op{{Space: "s", Key: []byte(key), Value: []byte("v")}}
	require.Eventually(t, func() bool { return store.Commit(t.Context(), ops) == nil },
		timelimit.Of(20*time.Second), 10*time.Millisecond)
}

func requireKeys(t *testing.T, store *redis.Store, want ...string) {
	t.Helper()
	var got []string
	require.NoError(t, store.Scan(t.Context(), "s", nil, func(key, _ []byte) error {
		got = append(got, string(key))
		return nil
	}))
	require.Equal(t, want, got)
}

// crashInAWrite kills a server, and leaves its file as if that had interrupted a transaction. The
// complete half of the transaction deletes the entry "kept".
func crashInAWrite(t *testing.T, server *testservers.Server, dir string) {
	t.Helper()
	server.Kill()
	files, err := filepath.Glob(filepath.Join(dir, "appendonlydir", "*.incr.aof"))
	require.NoError(t, err)
	require.Len(t, files, 1)
	data, err := os.ReadFile(files[0])
	require.NoError(t, err)
	for _, command := range [][]string{
		{"MULTI"}, {"HDEL", "shoal:{s}:entries", "kept"}, {"HSET", "shoal:{s}:entries", "kept", "new"},
	} {
		data = fmt.Appendf(data, "*%d\r\n", len(command))
		for _, word := range command {
			data = fmt.Appendf(data, "$%d\r\n%s\r\n", len(word), word)
		}
	}
	require.NoError(t, os.WriteFile(files[0], data[:len(data)-4], 0o600))
}

func awaitRewrite(t *testing.T, server *testservers.Server) {
	t.Helper()
	require.Eventually(t, func() bool {
		return !strings.Contains(server.RedisInfo("persistence"), "aof_rewrite_in_progress:1")
	}, timelimit.Of(20*time.Second), 10*time.Millisecond)
}

func TestTornWriteIsNeverApplied(t *testing.T) {
	eachServer(t, func(t *testing.T, start startServer) {
		for _, brokerRestarts := range []bool{false, true} {
			dir := t.TempDir()
			server := start(t, "--dir", dir)
			url := "redis://" + server.Addr()
			store := openStore(t, url)
			mustPut(t, store, "kept")
			if brokerRestarts {
				require.NoError(t, store.Close())
			}
			crashInAWrite(t, server, dir)
			server.Start()
			if brokerRestarts {
				store = openStore(t, url)
			}
			mustPut(t, store, "later")
			awaitRewrite(t, server)
			server.Kill()
			server.Start()
			requireKeys(t, openStore(t, url), "kept", "later")
		}
	})
}

func TestSecondCrashDuringTheRewrite(t *testing.T) {
	longtest.Only(t, "it restarts Redis and Valkey several times")
	eachServer(t, func(t *testing.T, start startServer) {
		dir := t.TempDir()
		server := start(t, "--dir", dir, "--rdb-key-save-delay", "60000000") // microseconds
		url := "redis://" + server.Addr()
		store := openStore(t, url)
		mustPut(t, store, "kept")
		crashInAWrite(t, server, dir)
		server.Start()
		mustPut(t, store, "later")
		server.Kill()
		if err := server.TryStart(); err != nil {
			require.ErrorContains(t, err, notLastFile)
			server.Start()
		}
		requireKeys(t, openStore(t, url), "kept", "later")
	})
}

// The status warns for as long as the file may be torn and the broker may not rewrite it.
func TestStatusWarnsOfATornFile(t *testing.T) {
	longtest.Only(t, "it restarts Redis and Valkey several times")
	eachServer(t, func(t *testing.T, start startServer) {
		dir := t.TempDir()
		server := start(t, "--dir", dir, "--user", "app", "on", ">pw", "~*", "+@all", "-@dangerous", "+info")
		store := redis.Open("redis://app:pw@" + server.Addr())
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		warns := func() bool {
			status, err := b.ClusterStatus(t.Context())
			return err == nil && strings.Contains(fmt.Sprint(status.Warnings), "run BGREWRITEAOF")
		}
		mustPut(t, store, "kept")
		require.Never(t, warns, 2500*time.Millisecond, 50*time.Millisecond, "a new file is not torn")

		crashInAWrite(t, server, dir)
		server.Start()
		mustPut(t, store, "later")
		require.Eventually(t, warns, timelimit.Of(20*time.Second), 50*time.Millisecond)

		must(t, server, "ACL", "SETUSER", "app", "+bgrewriteaof")
		require.Eventually(t, func() bool { return !warns() }, timelimit.Of(20*time.Second), 50*time.Millisecond)
		awaitRewrite(t, server)
		server.Kill()
		server.Start()
		mustPut(t, store, "later")
		requireKeys(t, openStore(t, "redis://"+server.Addr()), "kept", "later")
	})
}

func TestFailedRewriteIsAWarning(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t, "--rdb-key-save-delay", "60000000") // microseconds
	store := openStore(t, "redis://"+server.Addr())
	mustPut(t, store, "k")
	server.Kill()
	server.Start()
	mustPut(t, store, "k")
	server.KillChildren()
	require.Eventually(t, func() bool {
		return strings.Contains(fmt.Sprint(store.Warnings()), "its last rewrite has failed")
	}, timelimit.Of(20*time.Second), 50*time.Millisecond)
	require.Contains(t, server.RedisInfo("persistence"), "aof_rewrites:1\r")
}

//go:build integration

package redis_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/redis"
)

// Each restart of a server is a new run.
func TestRunsAfterARestart(t *testing.T) {
	server := testservers.Redis(t)
	store := redis.Open("redis://" + server.Addr())
	require.NoError(t, store.Open(t.Context()))
	defer func() { require.NoError(t, store.Close()) }()
	first, err := store.Runs(t.Context())
	require.NoError(t, err)
	require.Len(t, first, 1)
	again, err := store.Runs(t.Context())
	require.NoError(t, err)
	require.Equal(t, first, again)
	server.Kill()
	_, err = store.Runs(t.Context())
	require.Error(t, err)
	server.Start()
	require.Eventually(t, func() bool {
		next, err := store.Runs(t.Context())
		return err == nil && len(next) == 1 && next[0] != first[0]
	}, timelimit.Of(10*time.Second), 50*time.Millisecond)
}

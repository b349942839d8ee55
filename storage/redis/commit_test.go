//go:build integration

package redis_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/redis"
)

// console returns a function that sends a command to a server.
func console(t *testing.T, addr string) func(words ...string) rueidis.RedisResult {
	t.Helper()
	c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, DisableCache: true})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return func(words ...string) rueidis.RedisResult {
		result := c.Do(t.Context(), c.B().Arbitrary(words[0]).Args(words[1:]...).Build())
		require.NoError(t, result.NonRedisError())
		return result
	}
}

// storedBytes returns the memory of all keys of a server.
func storedBytes(t *testing.T, do func(...string) rueidis.RedisResult) (sum int64) {
	t.Helper()
	keys, err := do("KEYS", "*").AsStrSlice()
	require.NoError(t, err)
	for _, key := range keys {
		n, _ := do("MEMORY", "USAGE", key, "SAMPLES", "0").AsInt64() // 0 if it is gone
		sum += n
	}
	return sum
}

func commitPaged(t *testing.T, st *redis.Store, ops ...shoal.PagedOp) {
	t.Helper()
	_, err := st.CommitPaged(t.Context(), ops, nil)
	require.NoError(t, err)
}

func TestBodyIsStoredOnceUntilItsLastEntryEnds(t *testing.T) {
	t.Parallel()
	addr := testservers.Redis(t).Addr()
	do := console(t, addr)
	key := []byte("k")
	stores := []*redis.Store{openStore(t, "redis://"+addr), openStore(t, "redis://"+addr)}
	const size = 1 << 20
	ends := []shoal.PagedOp{{}, {Key: key}, {Key: key, End: []byte("l")}, {Key: key, Value: []byte{}}}
	for last := range ends {
		for i := range ends {
			commitPaged(t, stores[i%2], shoal.PagedOp{
				Space: fmt.Sprint(i), Key: key, Value: []byte{}, Body: bytes.Repeat(key, size),
			})
		}
		for i := range ends {
			require.InDelta(t, size, storedBytes(t, do), size/2)
			op := ends[(last+1+i)%len(ends)]
			op.Space = fmt.Sprint(i)
			commitPaged(t, stores[0], op)
		}
		require.Less(t, storedBytes(t, do), int64(1000))
	}
}

// Clients must be able to connect and to empty their queues, however much was written before.
func TestFullServerGoesOnTakingWrites(t *testing.T) {
	t.Parallel()
	addr := testservers.Redis(t).Addr()
	do := console(t, addr)
	st := openStore(t, "redis://"+addr)
	require.NoError(t, do("CONFIG", "SET", "appendonly", "no").Error())
	const size = 16 << 20
	put := []shoal.Op{{Space: "s", Key: []byte("k"), Value: []byte(strings.Repeat("v", size))}}
	require.NoError(t, do("CONFIG", "SET", "maxmemory", "1").Error())
	for range (160 << 20) / size {
		require.NoError(t, st.Commit(t.Context(), put))
		require.True(t, st.Full(t.Context()))
	}
	require.NoError(t, do("CONFIG", "SET", "maxmemory", "0").Error())
	require.False(t, st.Full(t.Context()))
}

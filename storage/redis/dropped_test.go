//go:build integration

package redis_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/redis"
)

func init() { engine.PageSmallSharedBacklogs.Store(true) } // see aloneAndInACluster

func TestLongSpaceIsDroppedInSteps(t *testing.T) {
	t.Parallel()
	for _, mayRename := range []bool{true, false} {
		server := testservers.Redis(t, "--appendfsync", "no")
		do := console(t, server.Addr())
		if !mayRename {
			require.NoError(t, do("ACL", "SETUSER", "default", "-rename").Error())
		}
		open := func() *redis.Store {
			st := redis.Open("redis://" + server.Addr())
			require.NoError(t, st.Open(t.Context()))
			t.Cleanup(func() { require.NoError(t, st.Close()) })
			return st
		}
		entry := func(space string, i int) shoal.PagedOp {
			return shoal.PagedOp{
				Space: space, Key: []byte(strconv.Itoa(i)), Value: []byte("head "),
				Body: fmt.Append(nil, "body ", i),
			}
		}
		const entries = 5000
		ops := []shoal.PagedOp{entry("other", 7)}
		for i := range entries {
			ops = append(ops, entry("long", i))
		}
		st := open()
		commitPaged(t, st, ops...)
		require.NoError(t, do("CONFIG", "RESETSTAT").Error())
		commitPaged(t, st, shoal.PagedOp{Space: "long"}, entry("long", 8))
		require.NoError(t, st.Close()) // the next process continues

		st = open()
		require.Eventually(t, func() bool {
			commitPaged(t, st, entry("other", 7))
			fields, err := do("HLEN", "shoal:bodies").AsInt64()
			left, _ := do("KEYS", "shoal:bodies:*").AsStrSlice()
			return err == nil && fields == 4 && len(left) == 0 // two bodies and their counts
		}, timelimit.Of(time.Minute), 10*time.Millisecond)
		for space, want := range map[string]string{"long": "head body 8", "other": "head body 7"} {
			var values []string
			require.NoError(t, st.Scan(t.Context(), space, nil, func(_, value []byte) error {
				values = append(values, string(value))
				return nil
			}))
			require.Equal(t, []string{want}, values)
		}
		if mayRename {
			require.Contains(t, server.RedisInfo("commandstats"), "cmdstat_rename:calls=2,")
		}
	}
}

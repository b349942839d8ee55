//go:build integration

package redis_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

func TestFormat(t *testing.T) {
	const space = "space{%}"
	addr := testservers.Redis(t).Addr()
	_, err := openStore(t, "redis://"+addr).CommitFenced(t.Context(),
		[]shoal.Op{{Space: space, Key: []byte("key"), Value: []byte("value")}},
		map[string]shoal.Fence{space: {Epoch: 201, Step: 202}})
	require.NoError(t, err)
	commitPaged(t, openStore(t, "redis://"+addr), shoal.PagedOp{
		Space: "with body", Key: []byte("key"), Value: []byte("value"), Body: []byte("body"),
	})
	do := console(t, addr)
	keys, err := do("KEYS", "*").AsStrSlice()
	require.NoError(t, err)
	slices.Sort(keys)

	formattest.Check(t, func(f *formattest.File) {
		for _, key := range keys {
			kind, err := do("TYPE", key).ToString()
			require.NoError(t, err)
			var value any
			switch kind {
			case "hash":
				value, err = do("HGETALL", key).AsStrMap()
			case "zset":
				value, err = do("ZRANGE", key, "0", "-1", "WITHSCORES").AsZScores()
			default: // The last third of a fence is the number of the call, which begins at the time.
				var fence string
				fence, err = do("GET", key).ToString()
				value = fence[:len(fence)/3*2]
			}
			require.NoError(t, err)
			text := strconv.QuoteToASCII(fmt.Sprintf("%s %v", kind, value)) // digests are binary
			f.Text(key, text[1:len(text)-1])
		}
	})
}

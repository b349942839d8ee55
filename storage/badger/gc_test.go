//go:build unix

package badger_test

import (
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

func allocated(dir string) (sum int64) {
	files, _ := os.ReadDir(dir) // a missing directory fails the first check of the caller
	for _, f := range files {
		if info, err := f.Info(); err == nil { // otherwise it has just been deleted
			sum += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
	}
	return sum
}

func TestDeletedEntriesGiveTheirSpaceBack(t *testing.T) {
	longtest.Only(t, "writes 160 MB")
	const commits, each, keptEvery = 140, 1000, 100
	dir := t.TempDir()
	value := make([]byte, 1100)
	s := opened(t, dir)
	var kept []string
	for _, v := range [][]byte{value, nil} {
		for c := range commits {
			var ops []shoal.Op
			for i := range each {
				key := fmt.Sprintf("%06d", c*each+i)
				if v == nil && i%keptEvery == 0 {
					kept = append(kept, key)
					continue
				}
				ops = append(ops, shoal.Op{Space: "s", Key: []byte(key), Value: v})
			}
			require.NoError(t, s.Commit(t.Context(), ops))
		}
		if v != nil {
			require.Greater(t, allocated(dir), int64(150e6))
		}
	}
	require.Eventually(t, func() bool { return allocated(dir) < 90e6 }, timelimit.Of(time.Minute),
		20*time.Millisecond)
	require.NoError(t, s.Close())

	var found []string
	require.NoError(t, opened(t, dir).Scan(t.Context(), "s", nil, func(k, v []byte) error {
		require.Len(t, v, len(value))
		found = append(found, string(k))
		return nil
	}))
	require.Equal(t, kept, found)
}

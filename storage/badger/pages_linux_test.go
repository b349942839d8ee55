package badger_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/badger"
)

func writtenBytes(t *testing.T) (bytes int) {
	t.Helper()
	io, err := os.ReadFile("/proc/self/io")
	if err != nil {
		t.Skip("the kernel does not count writes")
	}
	_, value, _ := strings.Cut(string(io), "\nwrite_bytes:")
	_, err = fmt.Sscan(value, &bytes)
	require.NoError(t, err)
	return bytes
}

// Each Commit adds to both kinds of logs. One has grown to some megabytes, and the other has
// started with a large Commit.
func TestSmallCommitsWriteLittle(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const commits = 40
	dir := t.TempDir()
	s := badger.Open(dir)
	require.NoError(t, s.Open(t.Context()))
	defer func() { require.NoError(t, s.Close()) }()
	for second := os.ErrNotExist; second != nil; _, second = os.Stat(dir + "/00002.mem") {
		ops := one("large", "k", strings.Repeat("v", 300_000))
		for i := range 20 {
			ops = append(ops, one("large", fmt.Sprint(i, strings.Repeat("k", 55_000)), "v")...)
		}
		require.NoError(t, s.Commit(t.Context(), ops))
	}
	require.Eventually(t, func() bool { // the first log has become a table
		_, err := os.Stat(dir + "/00001.mem")
		return err != nil
	}, timelimit.Of(time.Minute), time.Millisecond)
	before := writtenBytes(t)
	for i := range commits {
		require.NoError(t, s.Commit(t.Context(), one("s", fmt.Sprint(i), strings.Repeat("v", 1100))))
	}
	require.Less(t, (writtenBytes(t)-before)/commits, 20_000)
}

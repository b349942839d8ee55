package badger_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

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

// Each Commit adds to both kinds of logs, which have grown to some megabytes.
func TestSmallCommitsWriteLittle(t *testing.T) {
	const commits = 20
	s := badger.Open(t.TempDir())
	require.NoError(t, s.Open(t.Context()))
	defer func() { require.NoError(t, s.Close()) }()
	for i := range 8 {
		key := fmt.Sprint(i, strings.Repeat("k", 50_000))
		ops := one("large", key, strings.Repeat("v", 300_000))
		for _, space := range []string{"a", "b", "c", "d", "e"} {
			ops = append(ops, one(space, key, "v")...)
		}
		require.NoError(t, s.Commit(t.Context(), ops))
	}
	before := writtenBytes(t)
	for i := range commits {
		require.NoError(t, s.Commit(t.Context(), one("s", fmt.Sprint(i), strings.Repeat("v", 1100))))
	}
	require.Less(t, (writtenBytes(t)-before)/commits, 50_000)
}

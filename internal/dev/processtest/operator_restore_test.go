//go:build integration

package processtest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// The server refuses the file while most of it is still being sent.
func TestRestorePrintsTheReasonOfTheServer(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.Await(t, started)
	file := filepath.Join(t.TempDir(), "backup")
	s.ctl(0, "backup", file)
	require.NoError(t, os.Truncate(file, 200<<20))
	for range 10 {
		require.Contains(t, s.ctl(1, "restore", file), "other data follows its end")
	}
	s.ctl(0, "bans", "add", "--client", "c")
	require.Contains(t, s.ctl(1, "restore", file), "only into an empty broker")
	left, err := filepath.Glob(filepath.Join(s.dir, "restore-*"))
	require.NoError(t, err)
	require.Empty(t, left)
}

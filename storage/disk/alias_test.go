package disk_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/storage/bolt" //nolint:staticcheck // it must keep working
)

func TestFormerNameHasTheSameData(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mqtt.db")
	former := bolt.Open(path, bolt.WithNoSync())
	require.NoError(t, former.Open(t.Context()))
	require.NoError(t, former.Commit(t.Context(), one("s", "k", "v")))
	require.NoError(t, former.Close())

	require.Len(t, values(t, opened(t, path), "s"), 1)
	require.ErrorIs(t, bolt.Open(path, bolt.WithLockTimeout(0)).Open(t.Context()), bolt.ErrLocked)
}

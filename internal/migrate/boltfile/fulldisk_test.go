//go:build integration

package boltfile

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

func TestFileWithoutRoomForACopyIsRefused(t *testing.T) {
	disk := testservers.SmallDisk(t, 32)
	c := queues(3000, 1000)
	file := c.file(t, false)
	cfg := config(filepath.Join(disk.Dir, "db"))
	require.NoError(t, os.WriteFile(cfg.Path, file, 0o600))
	disk.Fill()
	err := requireRefused(t.Context(), t, cfg, file)
	require.ErrorIs(t, err, diskspace.ErrFull)
	require.Regexp(t, `MiB are needed; start again when its directory has space`, err)
	disk.Free()

	// What a crash has left of a copy does not count against the next one.
	require.NoError(t, os.Mkdir(cfg.Path+".new1", 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(cfg.Path+".new1", "1"), make([]byte, 18<<20), 0o600))
	c.requireOpens(t, cfg)
}

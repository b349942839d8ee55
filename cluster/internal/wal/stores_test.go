package wal

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/release"
)

// A directory belongs to the node that has used it first. If the file with the owner's name is
// damaged, that node can still use the directory.
func TestClaimDir(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, claimDir(dir, "c01", nil))
	require.NoError(t, claimDir(dir, "c01", nil))
	require.ErrorContains(t, claimDir(dir, "c02", nil), "has the data of node c01, and this is node c02")
	path := filepath.Join(dir, ownerFile)
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	for i := range content {
		damaged := append([]byte(nil), content...)
		damaged[i] ^= 1
		require.NoError(t, os.WriteFile(path, damaged, 0o600))
		require.NoError(t, claimDir(dir, "c01", nil), "%q", damaged)
	}
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	require.NoError(t, claimDir(dir, "c01", nil))
	require.Error(t, claimDir(dir, "c02", nil))
}

// Files of a later level might look damaged, so they are refused before they are read.
func TestFilesOfALaterLevelAreLeftAlone(t *testing.T) {
	dir := t.TempDir()
	for _, level := range []uint64{release.FormatLevel, release.FormatLevel + 1} {
		s, err := openTestStores(t, dir, nil)
		require.NoError(t, err)
		require.NoError(t, s.Stable.SetUint64([]byte("shoal-level"), level))
		require.NoError(t, s.Close())
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, backlogFile), []byte("a later format"), 0o600))
	_, err := openTestStores(t, dir, nil)
	require.ErrorContains(t, err, "start the release that has written it")
	require.NoDirExists(t, filepath.Join(dir, damagedDir))
}

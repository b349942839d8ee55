//go:build integration

package diskstore

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/store/kv/diskspace"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// Another program takes all space, also each part of the reserve that the store releases.
func TestDiskThatStaysFull(t *testing.T) {
	t.Parallel()
	disk := testservers.SmallDisk(t, 24)
	m := make(model)
	path := filepath.Join(disk.Dir, "db")
	s := opened(t, config(path))
	m.fill(t, s, 3)
	// From here on only the Commits need space.
	require.NoError(t, s.db.pebble.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	small := Op{Space: "small", Key: []byte("k"), Value: make([]byte, smallCommit)}
	var err error
	commits := 0
	for ; err == nil; commits++ {
		disk.Fill()
		small.Key = fmt.Append(nil, commits)
		err = s.Commit(t.Context(), []Op{small})
	}
	require.ErrorIs(t, err, diskspace.ErrFull)
	require.Greater(t, commits, 6, "each sixth of the reserve takes at least one")
	reserve, err := os.Stat(filepath.Join(path, diskspace.FileName))
	require.NoError(t, err)
	require.Zero(t, reserve.Size())
	require.Negative(t, s.Room())
	m.check(t, s)

	require.NoError(t, s.Close())
	disk.Fill()
	s = opened(t, config(path))
	m.check(t, s)
	require.ErrorIs(t, s.Commit(t.Context(), []Op{small}), diskspace.ErrFull)
	disk.Free()
	eventually(t, func() bool { return s.Commit(t.Context(), []Op{small}) == nil }, "it writes again")
	eventually(t, func() bool {
		info, err := os.Stat(filepath.Join(path, diskspace.FileName))
		return err == nil && info.Size() == 3<<20
	}, "the reserve is restored")
	m.check(t, s)
}

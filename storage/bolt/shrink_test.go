//go:build !windows

package bolt_test

import (
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/bolt"
)

// The file shrinks when most of its entries are deleted. It stays locked and readable meanwhile,
// and opens again with the rest.
func TestFileShrinks(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	path, link := filepath.Join(dir, "db"), filepath.Join(dir, "link")
	s := bolt.Open(path)
	require.NoError(t, s.Open(ctx))
	require.NoError(t, s.Close())
	require.NoError(t, os.Symlink(path, link))
	s = bolt.Open(link, bolt.WithNoSync())
	require.NoError(t, s.Open(ctx))
	ops := []shoal.Op{{Space: "kept", Key: []byte("k"), Value: []byte("v")}}
	for i := range 40 {
		ops = append(ops, shoal.Op{Space: "big", Key: []byte(strconv.Itoa(i)), Value: make([]byte, 1<<20)})
	}
	require.NoError(t, s.Commit(ctx, ops))
	checkKept := func(s *bolt.Store) {
		got := ""
		err := s.Scan(ctx, "kept", nil, func(_, v []byte) error { got = string(v); return nil })
		assert.Equal(t, "v", got, "error: %v", err)
	}
	var reader sync.WaitGroup
	var done atomic.Bool
	reader.Go(func() {
		for !done.Load() {
			checkKept(s)
		}
	})
	err := s.Commit(ctx, []shoal.Op{{Space: "big"}})
	done.Store(true)
	reader.Wait()
	require.NoError(t, err)

	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Less(t, info.Size(), int64(1<<20))
	require.ErrorIs(t, bolt.Open(path, bolt.WithLockTimeout(0)).Open(ctx), bolt.ErrLocked)
	require.NoError(t, s.Close())
	s = bolt.Open(path)
	require.NoError(t, s.Open(ctx))
	checkKept(s)
	require.NoError(t, s.Close())
}

package badger

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// An earlier release was killed with more in its log than a table in memory has space for now. If
// that was during its start, the log lacks its unused end.
func TestLargeLogOfAnEarlierRelease(t *testing.T) {
	longtest.Only(t, "it writes a large log")
	const entries = 240_000
	running := t.TempDir()
	s := Open(running, WithNoSync())
	require.NoError(t, s.Open(t.Context()))
	require.NoError(t, s.Close())
	db, err := badger.Open(s.options.badger(running, s.space.Load()).
		WithMemTableSize(formerMemTableSize))
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	batch := db.NewWriteBatch()
	for i := range uint64(entries) {
		key := entryKey(spacePrefix("s"), binary.BigEndian.AppendUint64(nil, i))
		require.NoError(t, batch.Set(key, seal(key, nil)))
	}
	require.NoError(t, batch.Flush())

	for _, size := range []int64{2 * formerMemTableSize, memTableSize + memTableSize/4} {
		dir := t.TempDir()
		files, err := os.ReadDir(running)
		require.NoError(t, err)
		for _, f := range files {
			if filepath.Ext(f.Name()) == ".vlog" { // empty
				continue
			}
			content, err := os.ReadFile(filepath.Join(running, f.Name()))
			require.NoError(t, err)
			if filepath.Ext(f.Name()) == ".mem" {
				content = content[:size]
			}
			require.NoError(t, os.WriteFile(filepath.Join(dir, f.Name()), content, 0o600))
		}
		s := Open(dir, WithNoSync())
		found := 0
		require.NoError(t, s.Open(t.Context()))
		require.NoError(t, s.Scan(t.Context(), "s", nil, func(_, _ []byte) error {
			found++
			return nil
		}))
		require.Equal(t, entries, found)
		require.EqualValues(t, memTableSize, s.db.Opts().MemTableSize)
		require.NoError(t, s.Close())
	}
}

package badger_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	db "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/badger"
)

// If the manifest is missing or truncated, it lacks tables whose contents are not in a log any
// more. badger would silently delete these tables.
func TestTablesThatTheManifestDoesNotListAreNotRemoved(t *testing.T) {
	longtest.Only(t, "a store is filled until it has a table")
	dir := dirWithATable(t)
	killed := t.TempDir()
	require.NoError(t, os.CopyFS(killed, os.DirFS(dir)))
	require.NoError(t, opened(t, killed).Close()) // as it was, it opens
	for name, damage := range map[string]func(manifest []byte) []byte{
		"missing":    nil,
		"no records": func(m []byte) []byte { return m[:8] },
		"zeros":      func(m []byte) []byte { clear(m[8:]); return m },
	} {
		t.Run(name, func(t *testing.T) {
			killed := t.TempDir()
			require.NoError(t, os.CopyFS(killed, os.DirFS(dir)))
			manifest := filepath.Join(killed, "MANIFEST")
			content, err := os.ReadFile(manifest)
			require.NoError(t, err)
			require.NoError(t, os.Remove(manifest))
			if damage != nil {
				require.NoError(t, os.WriteFile(manifest, damage(content), 0o600))
			}
			err = badger.Open(killed).Open(t.Context())
			require.ErrorIs(t, err, badger.ErrDamaged)
			require.ErrorContains(t, err, "whose content is nowhere else")
		})
	}
}

// The process is killed after a compaction was recorded, and before its input was deleted. The
// input ends with a deletion, so it is newer than the result.
func TestInputOfACompactionIsNoDamage(t *testing.T) {
	dir, killed := t.TempDir(), t.TempDir()
	require.NoError(t, opened(t, dir).Close())
	opts := db.DefaultOptions(dir).WithLogger(nil).WithCompression(options.None)
	raw, err := db.Open(opts)
	require.NoError(t, err)
	require.NoError(t, raw.Update(func(x *db.Txn) error { return x.Delete([]byte("gone")) }))
	require.NoError(t, raw.Close())
	require.NoError(t, os.CopyFS(killed, os.DirFS(dir)))
	input, err := filepath.Glob(filepath.Join(killed, "*.sst"))
	require.NoError(t, err)
	for range input { // one compaction takes only tables that overlap
		raw, err = db.Open(opts.WithCompactL0OnClose(true))
		require.NoError(t, err)
		require.NoError(t, raw.Close())
	}
	for _, path := range input {
		require.NoError(t, os.Link(path, filepath.Join(dir, filepath.Base(path))))
	}
	require.NoError(t, opened(t, dir).Close())
}

// dirWithATable returns the directory of a store that is open, and has a table whose content is no
// longer in a log.
func dirWithATable(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	s := opened(t, dir)
	value := strings.Repeat("v", 900)
	tables := func() []string {
		found, err := filepath.Glob(filepath.Join(dir, "*.sst"))
		require.NoError(t, err)
		return found
	}
	for i := 0; len(tables()) == 0; i++ {
		require.NoError(t, s.Commit(t.Context(), one("s", fmt.Sprintf("%09d", i), value)))
	}
	oldest := filepath.Join(dir, "00001.mem")
	require.Eventually(t, func() bool {
		_, err := os.Stat(oldest)
		return err != nil
	}, timelimit.Of(10*time.Second), time.Millisecond)
	require.NoError(t, s.Commit(t.Context(), one("s", "last", "v")))
	return dir
}

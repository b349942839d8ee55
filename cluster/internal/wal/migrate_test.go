package wal

import (
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// The votes and the log of an earlier version are converted once, even if the conversion was
// interrupted.
func TestMigrateFromBolt(t *testing.T) {
	for name, already := range map[string]uint64{"at once": 0, "interrupted": 2} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			db, err := bbolt.Open(filepath.Join(dir, boltFile), 0o600, nil)
			require.NoError(t, err)
			require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
				b, err := tx.CreateBucket([]byte("log"))
				require.NoError(t, err)
				for _, e := range entriesAt(1, 3) {
					require.NoError(t, b.Put(codec.AppendFixed64(nil, e.Index),
						appendLogRecord(nil, e)))
				}
				b, err = tx.CreateBucket([]byte("stable"))
				require.NoError(t, err)
				return b.Put([]byte(keyCurrentTerm), codec.AppendFixed64(nil, 17))
			}))
			require.NoError(t, db.Close())
			l, _ := openTestLog(t, filepath.Join(dir, logDir))
			require.NoError(t, l.StoreLogs(entriesAt(1, already)))
			require.NoError(t, l.Close())
			for range 2 {
				s, err := openTestStores(t, dir, nil)
				require.NoError(t, err)
				require.False(t, s.Rebuilding || s.MayLackEntries)
				for _, want := range entriesAt(1, 3) {
					got := new(raft.Log)
					require.NoError(t, s.Logs.GetLog(want.Index, got))
					require.Equal(t, want.Data, got.Data)
				}
				term, err := s.Stable.GetUint64([]byte(keyCurrentTerm))
				require.NoError(t, err)
				require.Equal(t, uint64(17), term)
				require.NoError(t, s.Close())
				require.NoFileExists(t, filepath.Join(dir, boltFile))
			}
		})
	}
}

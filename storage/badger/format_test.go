package badger

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	dir := t.TempDir()
	op := shoal.Op{Space: "space", Key: []byte("key"), Value: []byte("value")}
	formattest.Full(t, &op)
	s := Open(dir)
	require.NoError(t, s.Open(t.Context()))
	require.NoError(t, s.Commit(t.Context(), []shoal.Op{
		op,
		{Space: strings.Repeat("s", 300), Key: []byte(strings.Repeat("k", 64003)), Value: []byte("v")},
	}))
	require.NoError(t, s.Close())
	db, err := badger.Open(badger.DefaultOptions(dir).WithLogger(nil).WithReadOnly(true))
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()

	formattest.Check(t, func(f *formattest.File) {
		f.Constants("kinds of keys", "kindEntry")
		require.NoError(t, db.View(func(tx *badger.Txn) error {
			it := tx.NewIterator(badger.DefaultIteratorOptions)
			defer it.Close()
			for it.Rewind(); it.Valid(); it.Next() {
				value, err := it.Item().ValueCopy(nil)
				require.NoError(t, err)
				f.Bytes(formattest.Key(it.Item().Key()), value)
			}
			return nil
		}))
		commits, err := os.ReadFile(filepath.Join(dir, commitsFile))
		require.NoError(t, err)
		f.Bytes("file "+commitsFile, commits)

		f.Bytes("key in the journal", journalKey(201))
		f.Bytes("deletion in the journal", encodeOp(&shoal.Op{Space: op.Space, Key: op.Key}))
		read, err := decodeOp(f.Bytes("write in the journal", encodeOp(&op)))
		require.NoError(t, err)
		require.Equal(t, &op, read)
	})
}

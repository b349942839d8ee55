package boltfile

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store")
	s, err := Open(path, Options{NoSync: true})
	require.NoError(t, err)
	require.NoError(t, s.Commit([]Op{
		{Space: "space", Key: []byte("key"), Value: []byte("value")},
		{Space: "space", Key: []byte("empty"), Value: []byte{}},
		{Space: strings.Repeat("s", 2000), Key: []byte(strings.Repeat("k", 70000)), Value: []byte("v")},
	}))
	require.NoError(t, s.Close())
	db, err := bbolt.Open(path, 0o600, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()

	formattest.Check(t, func(f *formattest.File) {
		var check func(name string, b *bbolt.Bucket) error
		check = func(name string, b *bbolt.Bucket) error {
			f.Text("sequence of "+name, fmt.Sprintf("%x", b.Sequence()))
			return b.ForEach(func(key, value []byte) error {
				if inner := b.Bucket(key); inner != nil {
					return check(name+"/"+formattest.Key(key), inner)
				}
				f.Text(name+"/"+formattest.Key(key), string(value))
				return nil
			})
		}
		require.NoError(t, db.View(func(tx *bbolt.Tx) error {
			return tx.ForEach(func(name []byte, b *bbolt.Bucket) error {
				return check(formattest.Key(name), b)
			})
		}))
	})
}

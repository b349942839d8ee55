package boltfile

import (
	"encoding/binary"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
)

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // for the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc) //nolint:gosec // no heap has 2^63 bytes
}

func TestMemoryDoesNotGrowWithTheFile(t *testing.T) {
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600,
		&bbolt.Options{NoSync: true, PageSize: 1024})
	require.NoError(t, err)
	defer db.Close()
	const queues = 200
	before, value := heap(), make([]byte, 300)
	for n := range uint32(200) {
		require.NoError(t, Update(db, func(tx *bbolt.Tx) error {
			bucket, err := tx.CreateBucketIfNotExists([]byte("b"))
			for queue := byte(0); queue < queues && err == nil; queue++ {
				err = bucket.Put(binary.BigEndian.AppendUint32([]byte{queue}, n), value)
			}
			return err
		}))
	}
	require.Less(t, heap()-before, int64(200<<10))
	require.NoError(t, db.View(func(tx *bbolt.Tx) error { return <-tx.Check() }))
}

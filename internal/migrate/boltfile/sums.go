package boltfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/crc64"
	"io"
	"os"

	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// bbolt has checksums only for its first two pages. So the backlog of a node has a checksum at the
// end of each value. The store of a single broker has sums in the sequence number that bbolt keeps
// for each bucket. The sequence of a Space's bucket is the sum of the hashes of its entries. The
// sequence of the bucket formatBucket is the sum of the hashes of the names of all Spaces.

// The name formatBucket cannot be the name of a Space: it is longer than names that are used
// unchanged, and shorter than those with a hash.
var formatBucket = fmt.Appendf(nil, "%-1025s", "shoal format")

var crcTable = crc64.MakeTable(crc64.ECMA)

// entrySum returns the hash of an entry. A plain checksum is linear, so several changes could
// cancel each other out in the sum.
func entrySum(key, value []byte) uint64 {
	length := binary.BigEndian.AppendUint64(nil, uint64(len(key)))
	x := crc64.Update(crc64.Update(crc64.Checksum(length, crcTable), crcTable, key), crcTable,
		value)
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// ErrForeign matches the error for a file that comqtt has written, which also uses bbolt.
var ErrForeign = errors.New("the file is comqtt's")

// stormBucket is a bucket that only comqtt's files have.
const stormBucket = "__storm_db"

// check returns an error for a file that is not worth reading.
func check(tx *bbolt.Tx, cfg diskstore.Config) error {
	if tx.Bucket([]byte(stormBucket)) != nil && tx.Bucket(formatBucket) == nil {
		return fmt.Errorf("%w; give this broker another path: comqtt's sessions cannot be taken "+
			"over from a file", ErrForeign)
	}
	if cfg.AcceptLoss || cfg.Backlog { // raft's log has the last Commit of a backlog too
		return nil
	}
	return checkPages(tx)
}

// readAll calls put for all entries, and verifies them. The store of release 0.1 has no sums.
func readAll(tx *bbolt.Tx, cfg diskstore.Config, put diskstore.Put) error {
	readAhead(tx.DB().Path(), tx.Size())
	format := tx.Bucket(formatBucket)
	verifies := format != nil && !cfg.AcceptLoss
	var names uint64
	err := tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
		if bucket == nil {
			return fmt.Errorf("%w: %.64q is not the name of a Space; %s", diskstore.ErrDamaged, name, advice)
		}
		if bytes.Equal(name, formatBucket) {
			return nil
		}
		names += entrySum(name, nil)
		var sum uint64
		err := walk(bucket, func(key, value []byte) (err error) {
			if cfg.Backlog {
				value, err = withoutChecksum(key, value)
				if err != nil {
					return err
				}
			}
			sum += entrySum(key, value)
			return put(name, key, value)
		})
		if err == nil && verifies && sum != bucket.Sequence() {
			return fmt.Errorf("%w: the entries of the space %.64q are not what was written; %s",
				diskstore.ErrDamaged, name, advice)
		}
		return err
	})
	if err == nil && verifies && names != format.Sequence() {
		return fmt.Errorf("%w: spaces are missing; %s", diskstore.ErrDamaged, advice)
	}
	return err
}

// withoutChecksum verifies a record of a backlog, and returns its value.
func withoutChecksum(key, record []byte) ([]byte, error) {
	n := len(record) - crc32.Size
	if n < 0 || binary.BigEndian.Uint32(record[n:]) != checksum(key, record[:n]) {
		return nil, fmt.Errorf("%w: the record %.40x has a wrong checksum", diskstore.ErrDamaged, key)
	}
	return record[:n], nil
}

func checksum(key, value []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	return crc32.Update(crc32.Checksum(key, table), table, value)
}

// readAhead brings the first size bytes of a file into the cache of the operating system. bbolt
// reads its pages one by one and out of order, which takes five times as long from a disk.
func readAhead(path string, size int64) {
	if f, err := os.Open(path); err == nil { // the caller finds all errors itself
		_, _ = io.CopyN(io.Discard, bufio.NewReaderSize(f, 1<<20), size)
		_ = f.Close()
	}
}

package boltfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"os"
	"strings"

	"go.etcd.io/bbolt"
)

// bbolt has checksums only for its first two pages. Therefore this package stores its own sums, in
// the sequence number that bbolt has for each bucket and that is otherwise unused. The sequence of
// a Space's bucket is the sum of the hashes of its entries. The sequence of the bucket formatBucket
// is the sum of the hashes of the names of all Spaces. Open verifies all of them. A sum does not
// depend on the order of the entries, so a changed entry needs only a subtraction and an addition.

// The name formatBucket cannot be the name of a Space: it is longer than names that are used
// unchanged, and shorter than those with a hash.
var formatBucket = []byte("shoal format" + strings.Repeat(" ", maxBucketName+1-len("shoal format")))

// formatKey is the key of the format version. A file of version 1 has no formatBucket and no sums.
var formatKey = []byte("version")

const format = 2

// ErrNewerFormat matches the error for a store that a newer version has written.
var ErrNewerFormat = errors.New("written by a newer version")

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

func addSum(b *bbolt.Bucket, difference uint64) error {
	if difference == 0 {
		return nil
	}
	return b.SetSequence(b.Sequence() + difference)
}

// addSpace updates the sum of formatBucket for a Space that is created, or else deleted.
func addSpace(tx *bbolt.Tx, name []byte, created bool) error {
	sum := entrySum(name, nil)
	if !created {
		sum = -sum
	}
	return addSum(tx.Bucket(formatBucket), sum)
}

// spaceSum calculates the sum of a Space.
func spaceSum(bucket *bbolt.Bucket) (sum uint64, err error) {
	err = walk(bucket, nil, func(key, value []byte) bool {
		sum += entrySum(key, value)
		return true
	})
	return sum, err
}

// verify reads the whole file and checks it. It gives sums to a file of the first format.
func verify(db *bbolt.DB, path string, acceptLoss bool) error {
	if err := checkPages(db, path); err != nil && !acceptLoss {
		return err
	}
	have := 0
	err := db.View(func(tx *bbolt.Tx) (err error) {
		have, err = version(tx)
		switch {
		case err != nil:
			return err
		case have > format:
			return fmt.Errorf("%w: the file has format %d, and this program knows %d; use the program that wrote it", ErrNewerFormat, have, format)
		case have == 1 || acceptLoss:
			return nil
		}
		readAhead(path, tx.Size())
		return checkSums(tx)
	})
	if err != nil || have != 1 && !acceptLoss {
		return err
	}
	return db.Update(makeSums)
}

// readAhead brings the first size bytes of a file into the cache of the operating system. bbolt
// reads its pages one by one and out of order, which takes five times as long from a disk.
func readAhead(path string, size int64) {
	if f, err := os.Open(path); err == nil { // the caller finds all errors itself
		_, _ = io.CopyN(io.Discard, bufio.NewReaderSize(f, 1<<20), size)
		_ = f.Close()
	}
}

// checkSums verifies all sums.
func checkSums(tx *bbolt.Tx) error {
	names := uint64(0)
	err := eachSpace(tx, func(name []byte, bucket *bbolt.Bucket) error {
		names += entrySum(name, nil)
		sum, err := spaceSum(bucket)
		if err == nil && sum != bucket.Sequence() {
			err = fmt.Errorf("%w: the entries of the space %.64q are not what was written; %s",
				ErrDamaged, name, advice)
		}
		return err
	})
	if err == nil && names != tx.Bucket(formatBucket).Sequence() {
		err = fmt.Errorf("%w: spaces are missing; %s", ErrDamaged, advice)
	}
	return err
}

// makeSums stores all sums and the format version.
func makeSums(tx *bbolt.Tx) error {
	type space struct {
		name []byte
		sum  uint64
	}
	var spaces []space
	err := eachSpace(tx, func(name []byte, bucket *bbolt.Bucket) error {
		sum, err := spaceSum(bucket)
		spaces = append(spaces, space{append([]byte(nil), name...), sum})
		return err
	})
	if err != nil {
		return err
	}
	bucket, err := tx.CreateBucketIfNotExists(formatBucket)
	if err != nil {
		return err
	}
	if err := errors.Join(bucket.Put(formatKey, []byte{format}),
		bucket.SetSequence(0)); err != nil {
		return err
	}
	for _, s := range spaces {
		if err := errors.Join(tx.Bucket(s.name).SetSequence(s.sum),
			addSpace(tx, s.name, true)); err != nil {
			return err
		}
	}
	return nil
}

func eachSpace(tx *bbolt.Tx, fn func(name []byte, bucket *bbolt.Bucket) error) error {
	return tx.ForEach(func(name []byte, bucket *bbolt.Bucket) error {
		if bucket == nil {
			return fmt.Errorf("%w: %.64q is no space; %s", ErrDamaged, name, advice)
		}
		if bytes.Equal(name, formatBucket) {
			return nil
		}
		return fn(name, bucket)
	})
}

// version returns the format version of the file.
func version(tx *bbolt.Tx) (int, error) {
	bucket := tx.Bucket(formatBucket)
	if bucket == nil {
		if tx.Bucket([]byte(stormBucket)) != nil {
			return 0, fmt.Errorf("%w; give this broker another path: comqtt's sessions cannot be taken over from a file", ErrForeign)
		}
		return 1, nil
	}
	v := bucket.Get(formatKey)
	if len(v) != 1 || v[0] < 2 {
		return 0, fmt.Errorf("%w: it has no version; %s", ErrDamaged, advice)
	}
	return int(v[0]), nil
}

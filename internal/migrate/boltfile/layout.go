package boltfile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/bbolt"
)

// The file has a bucket for each Space, with an entry for each key. bbolt refuses keys of more than
// 32,768 bytes, but a TopicName may have 65,535. Therefore a key of chunk bytes or more is split:
// its first chunk bytes are the name of a nested bucket, which has the rest of the key, and so on.
// The rest begins with an additional byte, because it may be empty, and bbolt does not allow empty
// keys. This keeps the order of the keys.
const chunk = 32000

// restMark is the first byte of the rest of a key.
const restMark = 0

// If the name of a Space is longer than maxBucketName, the name of its bucket has the beginning and
// a hash of the name. Such a name is longer than maxBucketName, so it differs from all others.
const maxBucketName = 1024

// SpaceName returns the name under which a Space is stored.
func SpaceName(space string) []byte {
	if len(space) <= maxBucketName {
		return []byte(space)
	}
	hash := sha256.Sum256([]byte(space))
	return append([]byte(space[:maxBucketName]), hash[:]...)
}

// put stores a value. The key may have any length.
func put(space *bbolt.Bucket, key, value []byte) error {
	whole := key
	b := space
	for len(key) >= chunk {
		inner, err := b.CreateBucketIfNotExists(key[:chunk])
		if err != nil {
			return err
		}
		b = inner
		key = rest(key)
	}
	sum := entrySum(whole, value)
	if old := b.Get(key); old != nil {
		sum -= entrySum(whole, old)
	}
	if err := b.Put(key, value); err != nil {
		return err
	}
	return addSum(space, sum)
}

// remove deletes a key.
func remove(space *bbolt.Bucket, key []byte) error {
	old, err := removeBelow(space, key)
	if err != nil || old == nil {
		return err
	}
	return addSum(space, -entrySum(key, old))
}

// removeBelow deletes a key, and nested buckets that are empty afterwards. It returns the value, or
// nil if there was none.
func removeBelow(b *bbolt.Bucket, key []byte) (old []byte, err error) {
	if len(key) < chunk {
		old = bytes.Clone(b.Get(key))
		if old == nil {
			return nil, nil
		}
		return old, b.Delete(key)
	}
	inner := b.Bucket(key[:chunk])
	if inner == nil {
		return nil, nil
	}
	old, err = removeBelow(inner, rest(key))
	if err != nil {
		return nil, err
	}
	if first, _ := inner.Cursor().First(); first != nil {
		return old, nil
	}
	return old, b.DeleteBucket(key[:chunk])
}

// rest returns the key in the nested bucket for a long key.
func rest(key []byte) []byte {
	return append([]byte{restMark}, key[chunk:]...)
}

// walk calls fn for the entries of a Space from a key on, until fn returns false.
func walk(bucket *bbolt.Bucket, from []byte, fn func(key, value []byte) bool) error {
	var damage error
	least := bytes.Clone(from)
	first := true
	_, err := walkBelow(bucket, nil, from, func(key, value []byte) bool {
		// Without this check, the Scan of a damaged file might never end.
		if order := bytes.Compare(key, least); order < 0 || order == 0 && !first {
			damage = fmt.Errorf("%w: keys are not in order", ErrDamaged)
			return false
		}
		least = append(least[:0], key...)
		first = false
		return fn(key, value)
	})
	return errors.Join(err, damage)
}

// walkBelow is walk for a nested bucket with the rests of the keys that begin with prefix.
func walkBelow(bucket *bbolt.Bucket, prefix, from []byte, fn func(key, value []byte) bool,
) (more bool, err error) {
	c := bucket.Cursor()
	for key, value := c.Seek(from[:min(len(from), chunk)]); key != nil; key, value = c.Next() {
		whole := key
		if len(prefix) > 0 {
			whole = slices.Concat(prefix, key[1:]) // without restMark
		}
		if value != nil {
			if !fn(whole, value) {
				return false, nil
			}
			continue
		}
		inner := bucket.Bucket(key)
		if inner == nil {
			return false, fmt.Errorf("%w: an entry is neither value nor bucket", ErrDamaged)
		}
		var innerFrom []byte
		if len(from) >= chunk && bytes.Equal(key, from[:chunk]) {
			innerFrom = rest(from)
		}
		if more, err := walkBelow(inner, whole, innerFrom, fn); !more {
			return false, err
		}
	}
	return true, nil
}

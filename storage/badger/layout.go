package badger

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
)

// The first byte of a key in badger is the kind of the entry.
const (
	kindEntry   = 'e' // followed by the Space and the key: an entry of a Space
	kindCommits = 'c' // the number of the last Commit
	// followed by a number of eight bytes: an operation of a Commit that is written in parts
	kindJournal = 'j'
	kindMarker  = 'm' // exists while there is a complete journal that must be applied
)

var (
	keyCommits    = []byte{kindCommits}
	keyMarker     = []byte{kindMarker}
	prefixJournal = []byte{kindJournal}
)

// badger refuses keys of more than 65,000 bytes, but a TopicName may have 65,535. Therefore all
// keys with the same first chunk bytes share one entry. Its value is a list with the rest of each
// key and its value, in order. This keeps the order of the keys.
const chunk = 64000

// maxSpaceName is the maximum length of the name of a Space. Longer names are replaced by a hash.
const maxSpaceName = 255

// spacePrefix returns the prefix of all keys of a Space. No such prefix is the start of another
// one.
func spacePrefix(space string) []byte {
	if len(space) <= maxSpaceName {
		return append([]byte{kindEntry, byte(len(space))}, space...)
	}
	hash := sha256.Sum256([]byte(space))
	return append([]byte{kindEntry, 0}, hash[:]...)
}

// entryKey returns the key in badger for a key of the Space with the given prefix.
func entryKey(prefix, key []byte) []byte {
	return slices.Concat(prefix, key[:min(len(key), chunk)])
}

// seal adds a checksum of key and value before the value, because badger returns an empty value if
// it cannot read one.
func seal(key, value []byte) []byte {
	return append(binary.BigEndian.AppendUint32(make([]byte, 0, sealSize+len(value)),
		sealSum(key, value)), value...)
}

const sealSize = 4

func sealSum(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// unseal checks the checksum and returns the value, which is a part of sealed.
func unseal(key, sealed []byte) ([]byte, error) {
	if len(sealed) < sealSize || binary.BigEndian.Uint32(sealed) != sealSum(key,
		sealed[sealSize:]) {
		return nil, fmt.Errorf("%w: the value of %q is not what was written; %s", ErrDamaged,
			key[:min(len(key), 64)], advice)
	}
	return sealed[sealSize:], nil
}

func journalKey(n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{kindJournal}, n) }

// longEntry is one of the entries that share an entry of badger.
type longEntry struct{ rest, value []byte }

// decodeList decodes a list. The result refers to the memory of data.
func decodeList(data []byte) (list []longEntry, err error) {
	next := func() (field []byte) {
		n, size := binary.Uvarint(data)
		if size <= 0 || n > uint64(len(data)-size) {
			err = fmt.Errorf("%w: a list of long keys is cut off", ErrDamaged)
			return nil
		}
		field, data = data[size:size+int(n)], data[size+int(n):]
		return field
	}
	for len(data) > 0 && err == nil {
		list = append(list, longEntry{next(), next()})
	}
	return list, err
}

func encodeList(list []longEntry) (data []byte) {
	for _, e := range list {
		for _, field := range [][]byte{e.rest, e.value} {
			data = append(binary.AppendUvarint(data, uint64(len(field))), field...)
		}
	}
	return data
}

// changeList sets an entry of a list or, if value is nil, deletes it.
func changeList(list []longEntry, rest, value []byte) []longEntry {
	at, found := slices.BinarySearchFunc(list, rest, func(e longEntry, rest []byte) int {
		return bytes.Compare(e.rest, rest)
	})
	switch {
	case value == nil && found:
		return slices.Delete(list, at, at+1)
	case value == nil:
		return list
	case found:
		list[at].value = value
		return list
	}
	return slices.Insert(list, at, longEntry{rest, value})
}

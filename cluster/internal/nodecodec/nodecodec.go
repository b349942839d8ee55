// Package nodecodec encodes a shoal.Node for gossip, the raft log and its snapshots.
//
// The encoding is a version byte, and then the name, the incarnation, the server reference, and the
// attributes sorted by name. Strings have their length in front of them, as a uvarint. Equal nodes
// have equal encodings.
package nodecodec

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/shoalmq/shoal"
)

// version is the first byte of every encoded node.
const version = 1

// ErrMalformed is returned if the bytes are not an encoded node, or have an unknown version.
var ErrMalformed = errors.New("malformed node description")

// maxAttributes is the number of attributes that Decode accepts, so that a wrong length does not
// lead to a large allocation.
const maxAttributes = 256

// Append appends n to b.
func Append(b []byte, n shoal.Node) []byte {
	b = append(b, version)
	b = AppendString(b, n.Name)
	b = binary.AppendUvarint(b, n.Incarnation)
	b = AppendString(b, n.ServerReference)
	b = binary.AppendUvarint(b, uint64(len(n.Attributes)))
	for _, k := range slices.Sorted(maps.Keys(n.Attributes)) {
		b = AppendString(b, k)
		b = AppendString(b, n.Attributes[k])
	}
	return b
}

// Decode reads a node at the beginning of b, and returns the rest of b.
func Decode(b []byte) (n shoal.Node, rest []byte, err error) {
	if len(b) == 0 || b[0] != version {
		return n, nil, ErrMalformed
	}
	b = b[1:]
	n.Name, b, err = String(b)
	if err != nil {
		return n, nil, err
	}
	n.Incarnation, b, err = Uvarint(b)
	if err != nil {
		return n, nil, err
	}
	n.ServerReference, b, err = String(b)
	if err != nil {
		return n, nil, err
	}
	count, b, err := Uvarint(b)
	if err != nil || count > maxAttributes {
		return n, nil, ErrMalformed
	}
	if count > 0 {
		n.Attributes = make(map[string]string, count)
	}
	for range count {
		var k, v string
		k, b, err = String(b)
		if err != nil {
			return n, nil, err
		}
		v, b, err = String(b)
		if err != nil {
			return n, nil, err
		}
		n.Attributes[k] = v
	}
	return n, b, nil
}

// AppendString appends a string after its length.
func AppendString(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// String reads a string at the beginning of b.
func String(b []byte) (string, []byte, error) {
	s, rest, err := Bytes(b)
	return string(s), rest, err
}

// Bytes reads bytes at the beginning of b. The result refers to the memory of b.
func Bytes(b []byte) (val, rest []byte, err error) {
	n, b, err := Uvarint(b)
	if err != nil || n > uint64(len(b)) {
		return nil, nil, ErrMalformed
	}
	return b[:n:n], b[n:], nil
}

// Uvarint reads a uvarint at the beginning of b.
func Uvarint(b []byte) (uint64, []byte, error) {
	v, n := binary.Uvarint(b)
	if n <= 0 {
		return 0, nil, ErrMalformed
	}
	return v, b[n:], nil
}

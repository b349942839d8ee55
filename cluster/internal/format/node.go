package format

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// This file encodes a shoal.Node for gossip, the raft log and its snapshots.
//
// The encoding is a version byte, and then the name, the incarnation, the server reference, and the
// attributes sorted by name. Strings have their length in front of them, as a uvarint. Equal nodes
// have equal encodings.

// version is the first byte of every encoded node.
const version = 1

// maxAttributes is the number of attributes that ReadNode accepts, so that a wrong length does not
// lead to a large allocation.
const maxAttributes = 256

// AppendNode appends n to b.
func AppendNode(b []byte, n shoal.Node) []byte {
	b = append(b, version)
	b = codec.AppendString(b, n.Name)
	b = binary.AppendUvarint(b, n.Incarnation)
	b = codec.AppendString(b, n.ServerReference)
	b = binary.AppendUvarint(b, uint64(len(n.Attributes)))
	for _, k := range slices.Sorted(maps.Keys(n.Attributes)) {
		b = codec.AppendString(b, k)
		b = codec.AppendString(b, n.Attributes[k])
	}
	return b
}

// ReadNode reads a node. r fails if its bytes are no encoded node, or have an unknown version.
func ReadNode(r *codec.Reader) shoal.Node {
	if r.Byte() != version {
		r.Fail()
	}
	n := shoal.Node{Name: r.String(), Incarnation: r.Uint(), ServerReference: r.String()}
	count := r.Count()
	if count > maxAttributes {
		r.Fail()
	} else if count > 0 {
		n.Attributes = make(map[string]string, count)
		for range count {
			name := r.String()
			n.Attributes[name] = r.String()
		}
	}
	return n
}

package limits

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// clientSet is a set of ClientIDs, with which nodes count their clients together. A client that
// moves is on two nodes for a moment, so the sum of their counts can be too high. The set has
// hashes, because a ClientID can be 65,535 bytes long.
type clientSet map[clientIDHash]struct{}

// clientIDHash stands for a ClientID. It is the same on all nodes.
type clientIDHash uint64

// hashOf returns the hash of a ClientID. A client cannot choose two ClientIDs with the same one.
func hashOf(clientID string) clientIDHash {
	sum := sha256.Sum256([]byte(clientID))
	return clientIDHash(binary.BigEndian.Uint64(sum[:]))
}

// appendTo appends the hash to a list for Include.
func (h clientIDHash) appendTo(list []byte) []byte { return codec.AppendFixed64(list, uint64(h)) }

// Include adds the clients of a list.
func (s clientSet) Include(list []byte) {
	for r := codec.NewReader(list); r.More() && r.Err() == nil; {
		s[clientIDHash(r.Fixed64())] = struct{}{}
	}
}

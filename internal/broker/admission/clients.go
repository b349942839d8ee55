package admission

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// ClientSet is a set of ClientIDs, with which nodes count their clients together. A client that
// moves is on two nodes for a moment, so the sum of their counts can be too high. The set has
// hashes, because a ClientID can be 65,535 bytes long.
type ClientSet map[ClientHash]struct{}

// ClientHash stands for a ClientID. It is the same on all nodes.
type ClientHash uint64

// HashOf returns the hash of a ClientID. A client cannot choose two ClientIDs with the same one.
func HashOf(clientID string) ClientHash {
	sum := sha256.Sum256([]byte(clientID))
	return ClientHash(binary.BigEndian.Uint64(sum[:]))
}

// AppendTo appends the hash to a list for Include.
func (h ClientHash) AppendTo(list []byte) []byte { return codec.AppendFixed64(list, uint64(h)) }

// Include adds the clients of a list.
func (s ClientSet) Include(list []byte) {
	for r := codec.NewReader(list); r.More() && r.Err() == nil; {
		s[ClientHash(r.Fixed64())] = struct{}{}
	}
}

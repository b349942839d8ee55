package builtin

import (
	"hash/maphash"
	"slices"
	"sync"
)

// maxKeys bounds a keySet, to which anybody can add by trying names.
const maxKeys = 1 << 20

var keySeed = maphash.MakeSeed()

// keySet has the keys that were read for clients since the last invalidation. A change of any other
// key cannot concern a client of this node. After an invalidation the keys of all connected clients
// are read again, so the set can then begin anew.
type keySet struct {
	mu     sync.Mutex
	hashes map[uint64]struct{}
}

// add must be called before the key is read. Then either the reader sees a change, or clearIfAny
// sees the reader.
func (s *keySet) add(key string) {
	hash := maphash.String(keySeed, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hashes == nil {
		s.hashes = make(map[uint64]struct{})
	}
	if len(s.hashes) < maxKeys {
		s.hashes[hash] = struct{}{}
	}
}

// clearIfAny empties the set and returns true if it may have one of the keys. nil means all keys.
func (s *keySet) clearIfAny(keys []string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := keys == nil || len(s.hashes) >= maxKeys ||
		slices.ContainsFunc(keys, func(key string) bool {
			_, has := s.hashes[maphash.String(keySeed, key)]
			return has
		})
	if found {
		s.hashes = nil
	}
	return found
}

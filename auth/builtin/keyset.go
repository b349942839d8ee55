package builtin

import (
	"hash/maphash"
	"strings"
	"sync"
)

// maxKeys bounds a keySet, to which anybody can add by trying names.
const maxKeys = 1 << 20

// withoutLogin precedes the key of a user whose rules were read for a client that has not logged in
// as this user. The broker may know that client by any name.
const withoutLogin = "?"

var keySeed = maphash.MakeSeed()

// keySet has the keys that were read for clients since the last invalidation of all clients. A
// change of any other key cannot concern a client of this node. After such an invalidation the keys
// of all connected clients are read again, so the set can then start anew.
type keySet struct {
	mu     sync.Mutex
	hashes map[uint64]struct{}
}

// add must be called before the key is read. Then either the reader sees a change, or usersAmong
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

// usersAmong returns the names of the users in the set that have one of the keys. concernsAll is
// set if one of the keys may concern the clients of any user. nil means all keys.
func (s *keySet) usersAmong(keys []string) (names []string, concernsAll bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if keys == nil || len(s.hashes) >= maxKeys {
		return nil, true
	}
	for _, key := range keys {
		if !s.has(key) {
			continue
		}
		name, isUser := strings.CutPrefix(key, userPrefix)
		if !isUser || s.has(withoutLogin+key) {
			return nil, true
		}
		names = append(names, name)
	}
	return names, false
}

// has is called with s.mu held.
func (s *keySet) has(key string) bool {
	_, has := s.hashes[maphash.String(keySeed, key)]
	return has
}

// clear must be followed by an invalidation of all clients.
func (s *keySet) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hashes = nil
}

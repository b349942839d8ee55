package topics

import (
	"sync"
)

// shardCount is the number of shards, each with its own lock. It is a power of two.
const shardCount = 64

// shard has a part of the filters without wildcards.
type shard[V comparable] struct {
	mu      sync.RWMutex
	filters table[*valueSet[V]]
	_       [24]byte // gives each shard its own cache line, because each match writes to mu
}

// add adds v. It reports whether v was not there before, and whether filter had no value before.
func (s *shard[V]) add(filter string, v V, own func(string) string) (first, added bool) {
	if set := s.filters.m[filter]; set != nil {
		return false, set.add(v)
	}
	s.filters.put(own(filter), &valueSet[V]{one: v})
	return true, true
}

func (s *shard[V]) remove(filter string, v V) (last, found bool) {
	set := s.filters.m[filter]
	if set == nil {
		return false, false
	}
	last, found = set.remove(v)
	if last {
		s.filters.remove(filter)
	}
	return last, found
}

func (s *shard[V]) replace(filter string, old, new V) (ok, smaller bool) {
	set := s.filters.m[filter]
	if set == nil {
		return false, false
	}
	return set.replace(old, new)
}

// shardOf returns the shard of a filter. Somebody who chooses many names of the same shard only
// causes contention for its lock. The search does not become slower, because the map in the shard
// has its own seed.
func shardOf(s string) uint64 {
	const prime = 0x9E3779B97F4A7C15
	h := uint64(len(s))
	for ; len(s) >= 8; s = s[8:] {
		h = (h ^ load64(s, 0)) * prime
		h ^= h >> 32
	}
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * prime
	}
	return h >> 32 % shardCount
}

package topics

import (
	"strings"
	"sync"
)

// shardCount is the number of shards, each with its own lock. It is a power of two.
const shardCount = 64

// shard has a part of the filters without wildcards.
type shard[V comparable] struct {
	mu sync.RWMutex
	// Most filters have a single value, which needs no memory outside its table.
	single  table[V]
	several table[*valueBag[V]]
	_       [8]byte // gives each shard its own cache line, because each match writes to mu
}

// get returns the values of a filter. A caller that changes them calls update.
func (s *shard[V]) get(filter string) (set valueSet[V], ok bool) {
	if set.one, ok = s.single.m[filter]; !ok {
		set.more, ok = s.several.m[filter]
	}
	return set, ok
}

// update stores the values of a filter, which were those of before. own returns a string that the
// shard may keep.
func (s *shard[V]) update(filter string, before, set valueSet[V], own func(string) string) {
	switch {
	case set == before:
	case set.more == nil:
		s.several.remove(filter)
		s.single.put(own(filter), set.one)
	default:
		s.single.remove(filter)
		s.several.put(own(filter), set.more)
	}
}

// add adds v. It reports whether v was not there before, and whether filter had no value before.
func (s *shard[V]) add(filter string, v V, own func(string) string) (first, added bool) {
	before, ok := s.get(filter)
	if !ok {
		s.single.put(own(filter), v)
		return true, true
	}
	set := before
	added = set.add(v)
	s.update(filter, before, set, own)
	return false, added
}

func (s *shard[V]) remove(filter string, v V) (last, found bool) {
	before, ok := s.get(filter)
	if !ok {
		return false, false
	}
	set := before
	last, found = set.remove(v)
	if last {
		s.single.remove(filter)
	}
	s.update(filter, before, set, strings.Clone)
	return last, found
}

func (s *shard[V]) replace(filter string, old, new V) (ok, smaller bool) {
	before, ok := s.get(filter)
	if !ok {
		return false, false
	}
	set := before
	ok, smaller = set.replace(old, new)
	s.update(filter, before, set, strings.Clone)
	return ok, smaller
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

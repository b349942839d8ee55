package topics

import (
	"strings"
	"sync/atomic"
)

// Index maps TopicFilters to sets of values, and finds the values of all filters that match a
// TopicName. It is made for subscriptions and routes.
//
// Filters must not have a "$share/{ShareName}/" prefix, and should be valid. Invalid filters
// are stored, but match no valid name. Values must be equal to themselves, which excludes NaN.
// Index does not keep the strings that it is given, except by AddOwned.
//
// All methods may be called concurrently. A match sees each call of Add, Remove and Replace
// completely or not at all. It may see changes of one filter and not yet earlier changes of
// another. Values that are present during the whole match are always found.
//
// The zero Index is empty and ready to use. An Index must not be copied.
type Index[V comparable] struct {
	version atomic.Uint64
	filters atomic.Int64
	values  atomic.Int64
	exact   [shardCount]shard[V]
	wild    trie[V]
}

// NewIndex returns an empty Index.
func NewIndex[V comparable]() *Index[V] { return new(Index[V]) }

// Add adds v to the values of filter, unless it is there already. first reports whether filter
// had no value before. The cost does not depend on the number of values.
func (x *Index[V]) Add(filter string, v V) (first bool) { return x.add(filter, v, strings.Clone) }

// AddOwned is Add, but the Index may keep filter instead of a copy. That saves memory if the caller
// keeps filter too. filter must not refer to a buffer that is reused.
func (x *Index[V]) AddOwned(filter string, v V) (first bool) {
	return x.add(filter, v, func(s string) string { return s })
}

// add is Add. own returns a string that the Index may keep.
func (x *Index[V]) add(filter string, v V, own func(string) string) (first bool) {
	var added bool
	if isWild(filter) {
		x.wild.mu.Lock()
		defer x.wild.mu.Unlock()
		first, added = x.wild.add(filter, v, own)
	} else {
		s := x.shard(filter)
		s.mu.Lock()
		defer s.mu.Unlock()
		first, added = s.add(filter, v, own)
	}
	if first {
		x.filters.Add(1)
	}
	if added {
		x.values.Add(1)
		x.version.Add(1)
	}
	return first
}

// Remove removes v from the values of filter. found reports whether it was there, and last
// whether filter has no value any more. The cost does not depend on the number of values.
func (x *Index[V]) Remove(filter string, v V) (last, found bool) {
	if isWild(filter) {
		x.wild.mu.Lock()
		defer x.wild.mu.Unlock()
		last, found = x.wild.remove(filter, v)
	} else {
		s := x.shard(filter)
		s.mu.Lock()
		defer s.mu.Unlock()
		last, found = s.remove(filter, v)
	}
	if last {
		x.filters.Add(-1)
	}
	if found {
		x.values.Add(-1)
		x.version.Add(1)
	}
	return last, found
}

// Replace replaces old with new in the values of filter, and reports whether old was there. If
// it was not, nothing changes. A concurrent match finds one of the two. If new was there
// already, filter has one value less afterwards.
func (x *Index[V]) Replace(filter string, old, new V) bool {
	var ok, smaller bool
	if isWild(filter) {
		x.wild.mu.Lock()
		defer x.wild.mu.Unlock()
		ok, smaller = x.wild.replace(filter, old, new)
	} else {
		s := x.shard(filter)
		s.mu.Lock()
		defer s.mu.Unlock()
		ok, smaller = s.replace(filter, old, new)
	}
	if smaller {
		x.values.Add(-1)
	}
	if ok && old != new {
		x.version.Add(1)
	}
	return ok
}

// AppendMatches appends the values of all filters that match name to dst, in any order, and
// returns the result. If two filters with the same value match, the value appears twice. name
// must be a valid TopicName. It is not kept, so it may refer to a buffer that is reused.
// AppendMatches allocates only if dst is too small.
func (x *Index[V]) AppendMatches(dst []V, name string) []V {
	s := x.shard(name)
	s.mu.RLock()
	if set, ok := s.get(name); ok {
		dst = set.appendTo(dst)
	}
	s.mu.RUnlock()
	if x.wild.count.Load() == 0 {
		return dst
	}
	x.wild.mu.RLock()
	dst = x.wild.appendMatches(dst, name)
	x.wild.mu.RUnlock()
	return dst
}

// AppendValues appends the values of filter itself to dst, in any order, and returns the result.
func (x *Index[V]) AppendValues(dst []V, filter string) []V {
	if isWild(filter) {
		x.wild.mu.RLock()
		defer x.wild.mu.RUnlock()
		if n := x.wild.locate(filter); n != nil {
			dst = n.values.appendTo(dst)
		}
		return dst
	}
	s := x.shard(filter)
	s.mu.RLock()
	defer s.mu.RUnlock()
	if set, ok := s.get(filter); ok {
		dst = set.appendTo(dst)
	}
	return dst
}

// Filters returns the number of filters that have at least one value.
func (x *Index[V]) Filters() int { return int(x.filters.Load()) }

// Len returns the number of values. A value that several filters have is counted several times.
func (x *Index[V]) Len() int { return int(x.values.Load()) }

// Version returns a number that changes with each change of the Index, before the method that
// changes it returns. Use it to cache matches: the result of AppendMatches is valid as long as
// Version returns the same number as before that call. Version is very cheap.
func (x *Index[V]) Version() uint64 { return x.version.Load() }

func (x *Index[V]) shard(s string) *shard[V] { return &x.exact[shardOf(s)] }

// isWild reports whether filter belongs in the trie. A filter with a wildcard in a wrong position
// does not: it matches nothing, so it is stored like a filter without wildcards.
func isWild(filter string) bool { return HasWildcard(filter) && validateWildcards(filter) == nil }

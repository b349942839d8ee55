// Package sorted has a set of values that are sorted by a key which they contain. It needs little
// more memory than the values, where a Go map of pointers needs 50 bytes for each entry, and 250
// bytes for the first.
package sorted

import (
	"iter"
	"slices"
)

// Keyed is a value with a key. The key must not change while the value is in a Set.
type Keyed interface{ Key() string }

// Set has at most one value for each key. The zero Set is empty. It is not safe for concurrent
// use, except for reading.
type Set[V Keyed] struct {
	// chunks are in the order of the keys, and so are the values of each. None is empty.
	chunks [][]V
	n      int
}

// maxChunk balances the values that a change moves against the chunks that a split moves. Both are
// a few kilobytes for each change up to ten million values.
const maxChunk = 256

// Len returns the number of values.
func (s *Set[V]) Len() int { return s.n }

// find returns the position of the first value whose key is not less than key. That may be the end
// of a chunk.
func (s *Set[V]) find(key string) (chunk, i int, found bool) {
	if s.n == 0 {
		return 0, 0, false
	}
	for high := len(s.chunks) - 1; chunk < high; {
		if mid := (chunk + high + 1) / 2; s.chunks[mid][0].Key() <= key {
			chunk = mid
		} else {
			high = mid - 1
		}
	}
	values := s.chunks[chunk]
	for high := len(values); i < high; {
		if mid := (i + high) / 2; values[mid].Key() < key {
			i = mid + 1
		} else {
			high = mid
		}
	}
	return chunk, i, i < len(values) && values[i].Key() == key
}

// Get returns the value with a key, or the zero value.
func (s *Set[V]) Get(key string) (v V) {
	if chunk, i, found := s.find(key); found {
		return s.chunks[chunk][i]
	}
	return v
}

// Put adds a value, or replaces the one with the same key.
func (s *Set[V]) Put(v V) {
	chunk, i, found := s.find(v.Key())
	if found {
		s.chunks[chunk][i] = v
	} else {
		s.insertAt(chunk, i, v)
	}
}

func (s *Set[V]) insertAt(chunk, i int, v V) {
	s.n++
	if s.n == 1 {
		s.chunks = [][]V{{v}}
		return
	}
	values := s.chunks[chunk]
	if len(values) == cap(values) { // append would double the capacity
		values = withRoom(values, 1+len(values)/4)
	}
	values = slices.Insert(values, i, v)
	s.chunks[chunk] = values
	if len(values) > maxChunk {
		half := len(values) / 2
		s.chunks[chunk] = slices.Clone(values[:half])
		s.chunks = slices.Insert(s.chunks, chunk+1, slices.Clone(values[half:]))
	}
}

func withRoom[V any](values []V, room int) []V {
	return append(slices.Grow([]V(nil), len(values)+room), values...)
}

// Delete removes the value with a key, if there is one.
func (s *Set[V]) Delete(key string) {
	if chunk, i, found := s.find(key); found {
		s.deleteAt(chunk, i)
	}
}

func (s *Set[V]) deleteAt(chunk, i int) {
	s.n--
	values := slices.Delete(s.chunks[chunk], i, i+1)
	if len(values) == 0 {
		s.chunks = shrink(slices.Delete(s.chunks, chunk, chunk+1))
	} else {
		s.chunks[chunk] = shrink(values)
	}
}

// shrink releases the capacity of a list that is mostly empty.
func shrink[V any](list []V) []V {
	if len(list) > cap(list)/4 {
		return list
	}
	return append([]V(nil), list...)
}

// All returns the values in order. The loop may change the Set.
func (s *Set[V]) All() iter.Seq[V] { return s.From("") }

// From is All for the values whose keys are not less than first.
func (s *Set[V]) From(first string) iter.Seq[V] {
	return func(yield func(V) bool) {
		for chunk, i, _ := s.find(first); chunk < len(s.chunks); {
			if i == len(s.chunks[chunk]) {
				chunk++
				i = 0
				continue
			}
			v := s.chunks[chunk][i]
			if !yield(v) {
				return
			}
			there := chunk < len(s.chunks) && i < len(s.chunks[chunk]) &&
				s.chunks[chunk][i].Key() == v.Key()
			if !there { // the loop has moved or removed it
				chunk, i, there = s.find(v.Key())
			}
			if there {
				i++
			}
		}
	}
}

// Values returns the values in order. It copies whole chunks, and so is much faster than All.
func (s *Set[V]) Values() []V { return slices.Concat(s.chunks...) }

// Clone returns a Set with the same values.
func (s *Set[V]) Clone() Set[V] {
	clone := Set[V]{chunks: slices.Clone(s.chunks), n: s.n}
	for i, values := range clone.chunks {
		clone.chunks[i] = slices.Clone(values)
	}
	return clone
}

package topics

import (
	"iter"
	"sync"
)

// Names maps TopicNames to values, and finds the names that match a TopicFilter. It is made for
// retained messages.
//
// All methods may be called concurrently. Names does not keep the strings that it is given, except
// by SetOwned. The zero Names is empty and ready to use. A Names must not be copied. The names
// should be valid.
type Names[V any] struct {
	mu   sync.RWMutex // not held while a function of the caller runs
	tree tree[V]
}

// NewNames returns an empty Names.
func NewNames[V any]() *Names[V] { return new(Names[V]) }

// Set sets the value of name, and returns the value that it replaces, if there was one.
func (x *Names[V]) Set(name string, v V) (old V, replaced bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.tree.set(name, v, false)
}

// SetOwned is Set, but Names keeps name instead of a copy, and lets go of the equal name that it
// had. That saves memory if v contains name. name must not refer to a buffer that is reused.
func (x *Names[V]) SetOwned(name string, v V) (old V, replaced bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.tree.set(name, v, true)
}

// Delete removes name and returns its value, if there was one.
func (x *Names[V]) Delete(name string) (old V, ok bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.tree.remove(name)
}

// Get returns the value of name.
func (x *Names[V]) Get(name string) (v V, ok bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if it := x.tree.get(name); it != nil {
		return it.v, true
	}
	return v, false
}

// Len returns the number of names.
func (x *Names[V]) Len() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.tree.size
}

// Match calls fn for each name that filter matches, until fn returns false. filter must be valid
// and must not have a "$share/{ShareName}/" prefix. If it starts with a wildcard, it does not match
// names that start with '$' [MQTT-4.7.2-1]. The names are sorted by their levels, byte by byte.
//
// Match works on a snapshot, so fn does not see changes that are made during the call. fn may
// keep name, and may call any method of x.
func (x *Names[V]) Match(filter string, fn func(name string, v V) bool) {
	if !HasWildcard(filter) {
		if it, ok := x.lookup(filter); ok {
			fn(it.name, it.v)
		}
		return
	}
	x.MatchFrom(filter, "", fn)
}

// MatchFrom is Match for the names that are not less than first, in the order of Match. It finds
// the first of them without visiting the others, so that a long list can be read in pages.
func (x *Names[V]) MatchFrom(filter, first string, fn func(name string, v V) bool) {
	x.mu.Lock()
	root := x.tree.freeze()
	x.mu.Unlock()
	matchNames(root, filter, first, fn)
}

// All calls fn for each name, until fn returns false. Unlike Match with "#", it includes the names
// that start with '$'. Otherwise it is like Match.
func (x *Names[V]) All(fn func(name string, v V) bool) { x.From("", fn) }

// From is All for the names that are not less than first; see MatchFrom.
func (x *Names[V]) From(first string, fn func(name string, v V) bool) { x.snapshotFrom(first)(fn) }

// Snapshot returns an iterator over the names as they are now, in the order of All. It copies
// nothing, and the iterator does not see later changes.
func (x *Names[V]) Snapshot() iter.Seq2[string, V] { return x.snapshotFrom("") }

func (x *Names[V]) snapshotFrom(first string) iter.Seq2[string, V] {
	x.mu.Lock()
	root := x.tree.freeze()
	x.mu.Unlock()
	return func(yield func(string, V) bool) {
		var c cursor[V]
		c.seek(root, []byte(first))
		for it := c.item(); it != nil && yield(it.name, it.v); it = c.item() {
			c.next()
		}
	}
}

func (x *Names[V]) lookup(name string) (item[V], bool) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if it := x.tree.get(name); it != nil {
		return *it, true
	}
	return item[V]{}, false
}

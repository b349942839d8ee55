package topics

import "maps"

// table is a map with string keys that releases memory after most of its entries were removed. The
// zero table is empty.
type table[T any] struct {
	m    map[string]T
	peak int // the highest number of entries so far
}

// put sets a value. The map then refers to the given key, even if it contained an equal one before.
func (t *table[T]) put(key string, v T) {
	if t.m == nil {
		t.m = make(map[string]T)
	}
	t.m[key] = v
	t.peak = max(t.peak, len(t.m))
}

func (t *table[T]) remove(key string) {
	delete(t.m, key)
	const small, ratio = 64, 16
	switch n := len(t.m); {
	case n == 0:
		*t = table[T]{}
	case t.peak > small && n < t.peak/ratio:
		m := make(map[string]T, n)
		maps.Copy(m, t.m)
		t.m, t.peak = m, n
	}
}

package topics

// pair is a filter and one of its values.
type pair[V comparable] struct {
	filter string
	v      V
}

// allBatch is the number of wildcard filters that All copies at a time while it holds the lock.
const allBatch = 256

// All calls fn for each value of each filter, in any order, until fn returns false. fn may keep
// filter, and may call any method of x.
//
// Values that are present during the whole call are passed at least once, and perhaps twice if
// other filters are removed at the same time. Values that are added or removed during the call
// may be passed or not.
func (x *Index[V]) All(fn func(filter string, v V) bool) {
	var buf []pair[V]
	for i := range x.exact {
		buf = x.exact[i].appendPairs(buf[:0])
		if !passPairs(buf, fn) {
			return
		}
	}
	// The loop goes from the last filter to the first. If a filter is removed meanwhile, the last
	// one moves to its place. That place is either still ahead, or its new filter has been passed
	// before, so no filter is skipped.
	for at := int(x.wild.count.Load()); at > 0; {
		buf, at = x.wild.appendPairs(buf[:0], at)
		if !passPairs(buf, fn) {
			return
		}
	}
}

func passPairs[V comparable](pairs []pair[V], fn func(filter string, v V) bool) bool {
	for _, p := range pairs {
		if !fn(p.filter, p.v) {
			return false
		}
	}
	return true
}

func (s *shard[V]) appendPairs(buf []pair[V]) []pair[V] {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for filter, v := range s.single.m {
		buf = append(buf, pair[V]{filter, v})
	}
	for filter, bag := range s.several.m {
		buf = (&valueSet[V]{more: bag}).appendPairs(buf, filter)
	}
	return buf
}

// appendPairs appends pairs of filters in places before at. It returns the place at which the next
// call continues.
func (t *trie[V]) appendPairs(buf []pair[V], at int) ([]pair[V], int) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	at = min(at, len(t.ends))
	for n := 0; at > 0 && n < allBatch; n++ {
		at--
		buf = t.ends[at].values.appendPairs(buf, t.ends[at].filter())
	}
	return buf, at
}

func (s *valueSet[V]) appendPairs(buf []pair[V], filter string) []pair[V] {
	if s.more == nil {
		return append(buf, pair[V]{filter, s.one})
	}
	for _, v := range s.more.list {
		buf = append(buf, pair[V]{filter, v})
	}
	return buf
}

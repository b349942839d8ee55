package topics

// valueSet is a set with at least one value. Most filters have only one, which needs no further
// memory. More values are in a bag.
type valueSet[V comparable] struct {
	one  V // the value, if more is nil
	more *valueBag[V]
}

func (s *valueSet[V]) add(v V) bool {
	if s.more != nil {
		return s.more.add(v)
	}
	if s.one == v {
		return false
	}
	s.more = &valueBag[V]{list: []V{s.one, v}}
	var zero V
	s.one = zero
	return true
}

// remove removes v. If v is the only value, remove returns empty and does not change the set,
// because the caller deletes the whole set.
func (s *valueSet[V]) remove(v V) (empty, found bool) {
	if s.more == nil {
		return s.one == v, s.one == v
	}
	if !s.more.remove(v) {
		return false, false
	}
	if len(s.more.list) == 1 {
		s.one = s.more.list[0]
		s.more = nil
	}
	return false, true
}

// replace replaces old by new. ok reports whether old was there. smaller reports that new was there
// already, so that the set has one value less.
func (s *valueSet[V]) replace(old, new V) (ok, smaller bool) {
	if s.more == nil {
		if s.one != old {
			return false, false
		}
		s.one = new
		return true, false
	}
	if s.more.find(old) < 0 {
		return false, false
	}
	if old == new {
		return true, false
	}
	s.remove(old)
	return true, !s.add(new)
}

func (s *valueSet[V]) appendTo(dst []V) []V {
	if s.more == nil {
		return append(dst, s.one)
	}
	return append(dst, s.more.list...)
}

// bagLinear is the maximum length of a list that is searched from front to back. A longer list has
// a map with the positions.
const bagLinear = 16

// valueBag is a set that is stored as a list, which can be copied quickly. Adding and removing a
// value takes constant time.
type valueBag[V comparable] struct {
	list []V
	pos  map[V]int // nil while the list is short
}

func (b *valueBag[V]) find(v V) int {
	if b.pos != nil {
		if i, ok := b.pos[v]; ok {
			return i
		}
		return -1
	}
	for i := range b.list {
		if b.list[i] == v {
			return i
		}
	}
	return -1
}

func (b *valueBag[V]) add(v V) bool {
	if b.find(v) >= 0 {
		return false
	}
	b.list = append(b.list, v)
	switch {
	case b.pos != nil:
		b.pos[v] = len(b.list) - 1
	case len(b.list) > bagLinear:
		b.rebuild()
	}
	return true
}

func (b *valueBag[V]) remove(v V) bool {
	i := b.find(v)
	if i < 0 {
		return false
	}
	end := len(b.list) - 1
	moved := b.list[end]
	b.list[i] = moved
	clear(b.list[end:]) // otherwise the array would keep a reference to the value
	b.list = b.list[:end]
	if b.pos != nil {
		b.pos[moved] = i
		delete(b.pos, v) // after the previous line, because v may be the value that was moved
	}
	if end >= bagLinear/2 && end < cap(b.list)/4 || end == bagLinear/2 {
		b.rebuild()
	}
	return true
}

// rebuild copies the list and the map to reduce their memory, because a Go map never shrinks.
func (b *valueBag[V]) rebuild() {
	list := make([]V, len(b.list), len(b.list)+len(b.list)/4+1)
	copy(list, b.list)
	b.list = list
	b.pos = nil
	if len(list) <= bagLinear {
		return
	}
	b.pos = make(map[V]int, cap(list))
	for i, v := range list {
		b.pos[v] = i
	}
}

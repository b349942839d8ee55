package topics

import (
	"slices"
	"strings"
)

// tree is a B-tree of names in the order of their levels. freeze returns a view that does not
// change: later changes copy the pages that are part of the view, and modify only newer pages in
// place.
type tree[V any] struct {
	root  *page[V] // nil if the tree is empty
	size  int
	epoch uint64 // pages of other epochs may be part of a view
}

type item[V any] struct {
	name string
	v    V
}

// page is a node of the tree.
type page[V any] struct {
	epoch uint64
	items []item[V]
	below []*page[V] // the children: none, or len(items)+1
}

// A page other than the root has minItems to maxItems items.
const (
	maxItems = 31
	minItems = maxItems / 2
)

// spareItems is the space by which a leaf grows.
const spareItems = 4

// freeze returns the root of a view of the current contents. The view can be read without a lock,
// and is valid forever.
func (t *tree[V]) freeze() *page[V] {
	t.epoch++
	return t.root
}

func (t *tree[V]) get(name string) *item[V] {
	for p := t.root; p != nil; {
		i, found := search(p, name)
		switch {
		case found:
			return &p.items[i]
		case p.below == nil:
			return nil
		}
		p = p.below[i]
	}
	return nil
}

// set keeps name itself if it is owned, and otherwise a copy.
func (t *tree[V]) set(name string, v V, owned bool) (old V, replaced bool) {
	if t.root == nil {
		t.root = &page[V]{epoch: t.epoch}
	}
	t.root = t.own(t.root)
	if len(t.root.items) == maxItems {
		t.root = &page[V]{epoch: t.epoch, below: []*page[V]{t.root}}
		t.splitBelow(t.root, 0)
	}
	p := t.root // it is owned and not full
	for {
		i, found := search(p, name)
		if !found && p.below != nil && len(p.below[i].items) == maxItems {
			t.splitBelow(p, i)
			i, found = search(p, name)
		}
		switch {
		case found:
			old = p.items[i].v
			p.items[i].v = v
			if owned {
				p.items[i].name = name
			}
			return old, true
		case p.below == nil:
			if !owned {
				name = strings.Clone(name)
			}
			if n := len(p.items); n == cap(p.items) { // Insert would double the memory
				p.items = append(make([]item[V], 0, n+spareItems), p.items...)
			}
			p.items = slices.Insert(p.items, i, item[V]{name, v})
			t.size++
			return old, false
		}
		p = t.ownBelow(p, i)
	}
}

func (t *tree[V]) remove(name string) (old V, ok bool) {
	it := t.get(name) // so that nothing is copied if the name does not exist
	if it == nil {
		return old, false
	}
	old = it.v
	t.root = t.own(t.root)
	t.removeFrom(t.root, func(p *page[V]) (int, bool) { return search(p, name) })
	t.size--
	if len(t.root.items) == 0 {
		if t.root.below == nil {
			t.root = nil
		} else {
			t.root = t.root.below[0]
		}
	}
	return old, true
}

// removeFrom removes one item at or below p and returns it. find returns the position in a page and
// whether the item is there. p must be owned, and must be the root or have more than minItems
// items.
func (t *tree[V]) removeFrom(p *page[V], find func(*page[V]) (int, bool)) item[V] {
	i, found := find(p)
	if p.below == nil {
		it := p.items[i]
		p.items = slices.Delete(p.items, i, i+1)
		return it
	}
	if len(p.below[i].items) <= minItems {
		t.feedBelow(p, i)
		return t.removeFrom(p, find) // the items have moved
	}
	child := t.ownBelow(p, i)
	if !found {
		return t.removeFrom(child, find)
	}
	it := p.items[i]
	p.items[i] = t.removeFrom(child, lastOf) // it is replaced by the item before it
	return it
}

// lastOf is a find function for the last item at or below p.
func lastOf[V any](p *page[V]) (int, bool) {
	if p.below == nil {
		return len(p.items) - 1, true
	}
	return len(p.below) - 1, false
}

// feedBelow adds an item to child i of p. It takes the item from a neighbour, or merges the child
// with a neighbour.
func (t *tree[V]) feedBelow(p *page[V], i int) {
	switch {
	case i > 0 && len(p.below[i-1].items) > minItems:
		from, to := t.ownBelow(p, i-1), t.ownBelow(p, i)
		to.items = slices.Insert(to.items, 0, p.items[i-1])
		p.items[i-1] = pop(&from.items)
		if to.below != nil {
			to.below = slices.Insert(to.below, 0, pop(&from.below))
		}
	case i < len(p.items) && len(p.below[i+1].items) > minItems:
		from, to := t.ownBelow(p, i+1), t.ownBelow(p, i)
		to.items = append(to.items, p.items[i])
		p.items[i] = from.items[0]
		from.items = slices.Delete(from.items, 0, 1)
		if to.below != nil {
			to.below = append(to.below, from.below[0])
			from.below = slices.Delete(from.below, 0, 1)
		}
	default:
		i = min(i, len(p.items)-1)
		to := t.ownBelow(p, i)
		from := p.below[i+1]
		to.items = append(append(to.items, p.items[i]), from.items...)
		to.below = append(to.below, from.below...)
		p.items = slices.Delete(p.items, i, i+1)
		p.below = slices.Delete(p.below, i+1, i+2)
	}
}

// splitBelow splits child i of p, which is full. p must be owned and not full.
func (t *tree[V]) splitBelow(p *page[V], i int) {
	left := t.ownBelow(p, i)
	middle := left.items[minItems]
	// The right half gets the spare space. If names are added in order, the left one never grows.
	items := left.items
	left.items = slices.Clone(items[:minItems])
	right := &page[V]{epoch: t.epoch, items: slices.Delete(items, 0, minItems+1)}
	if left.below != nil {
		right.below = slices.Clone(left.below[minItems+1:])
		clear(left.below[minItems+1:])
		left.below = left.below[:minItems+1]
	}
	p.items = slices.Insert(p.items, i, middle)
	p.below = slices.Insert(p.below, i+1, right)
}

// own returns p, or a copy if p may be part of a view.
func (t *tree[V]) own(p *page[V]) *page[V] {
	if p.epoch == t.epoch {
		return p
	}
	return &page[V]{epoch: t.epoch, items: slices.Clone(p.items), below: slices.Clone(p.below)}
}

// ownBelow is own for child i of p, which must be owned. It also updates p.
func (t *tree[V]) ownBelow(p *page[V], i int) *page[V] {
	p.below[i] = t.own(p.below[i])
	return p.below[i]
}

func pop[T any](s *[]T) T {
	top := len(*s) - 1
	v := (*s)[top]
	*s = slices.Delete(*s, top, top+1)
	return v
}

// search returns the position of the first item of p that is not less than name, and whether its
// name is equal.
func search[V any, T string | []byte](p *page[V], name T) (i int, found bool) {
	low, high := 0, len(p.items)
	for low < high {
		mid := int(uint(low+high) >> 1)
		switch c := compareLevels(p.items[mid].name, name); {
		case c == 0:
			return mid, true
		case c < 0:
			low = mid + 1
		default:
			high = mid
		}
	}
	return low, false
}

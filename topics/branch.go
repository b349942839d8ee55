package topics

import "slices"

// branch has the children of a trie node, by the first level of their labels.
type branch[V comparable] struct {
	plus *node[V] // its label begins with the level "+"
	hash *node[V] // its label is "#"
	few  []*node[V]
	many table[*node[V]] // replaces few if there are more than maxFew
}

// Up to maxFew literal children are in a list, which is searched from front to back. If there are
// more, they are in a table, until there are only minMany. The gap between the two numbers prevents
// frequent changes between list and table.
const (
	maxFew  = 8
	minMany = 4
)

// firstLevel returns the first level of a label.
func firstLevel(label string) string { return label[:levelEnd(label, 0)] }

// find returns the child whose label starts with the first level of rest, or nil.
func (b *branch[V]) find(rest string) *node[V] {
	if b == nil {
		return nil
	}
	switch level := firstLevel(rest); level {
	case "#":
		return b.hash
	case "+":
		return b.plus
	default:
		return b.literal(level)
	}
}

// literal returns the child whose label starts with level, which is not a wildcard, or nil.
func (b *branch[V]) literal(level string) *node[V] {
	if b.many.m != nil {
		return b.many.m[level]
	}
	for _, n := range b.few {
		if hasLevels(n.label, level) {
			return n
		}
	}
	return nil
}

func (b *branch[V]) put(n *node[V]) {
	switch level := firstLevel(n.label); {
	case level == "#":
		b.hash = n
	case level == "+":
		b.plus = n
	case b.many.m != nil:
		b.many.put(level, n)
	case len(b.few) < maxFew:
		b.few = append(b.few, n)
	default:
		for _, c := range b.few {
			b.many.put(firstLevel(c.label), c)
		}
		b.many.put(level, n)
		b.few = nil
	}
}

// replace replaces old by now. The labels of both start with the same level.
func (b *branch[V]) replace(old, now *node[V]) {
	level := firstLevel(now.label)
	switch {
	case old == b.plus:
		b.plus = now
	case b.many.m != nil:
		b.many.put(level, now) // the table then refers to the new label and not to the old one
	default:
		b.few[slices.Index(b.few, old)] = now
	}
}

func (b *branch[V]) remove(n *node[V]) {
	switch {
	case n == b.hash:
		b.hash = nil
	case n == b.plus:
		b.plus = nil
	case b.many.m == nil:
		b.few = slices.Delete(b.few, slices.Index(b.few, n), slices.Index(b.few, n)+1)
	default:
		b.many.remove(firstLevel(n.label))
		if len(b.many.m) <= minMany {
			for _, c := range b.many.m {
				b.few = append(b.few, c)
			}
			b.many = table[*node[V]]{}
		}
	}
}

func (b *branch[V]) count() int {
	n := len(b.few) + len(b.many.m)
	if b.plus != nil {
		n++
	}
	if b.hash != nil {
		n++
	}
	return n
}

// only returns one of the children.
func (b *branch[V]) only() *node[V] {
	switch {
	case b.plus != nil:
		return b.plus
	case b.hash != nil:
		return b.hash
	case len(b.few) > 0:
		return b.few[0]
	}
	for _, n := range b.many.m {
		return n
	}
	return nil
}

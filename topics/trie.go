package topics

import (
	"strings"
	"sync"
	"sync/atomic"
)

// trie has the filters with wildcards.
//
// Each node except the root is the end of a filter, or a place where filters differ. There are
// therefore at most twice as many nodes as filters, however many levels the filters have.
type trie[V comparable] struct {
	mu   sync.RWMutex
	root node[V]
	// ends has the nodes that are the end of a filter, so that an iteration over all filters can
	// release the lock in between.
	ends  []*node[V]
	count atomic.Int64 // len(ends), which can be read without the lock
}

type node[V comparable] struct {
	// label has one or more complete levels, which follow those of the parent. Only the last one
	// can be "#".
	label  string
	parent *node[V]
	branch *branch[V]  // nil: no children
	values valueSet[V] // those of the filter that ends here
	end    int         // 1 + the node's place in trie.ends; 0: no filter ends here
}

func (t *trie[V]) add(filter string, v V, own func(string) string) (first, added bool) {
	n := &t.root
	for rest := filter; ; {
		child := n.branch.find(rest)
		if child == nil {
			child = &node[V]{label: own(rest)}
			n.adopt(child)
			t.begin(child, v)
			return true, true
		}
		k := commonLevels(child.label, rest)
		if k < len(child.label) {
			child = split(child, k)
		}
		if k == len(rest) {
			if child.end != 0 {
				return false, child.values.add(v)
			}
			t.begin(child, v)
			return true, true
		}
		n = child
		rest = rest[k+1:]
	}
}

func (t *trie[V]) remove(filter string, v V) (last, found bool) {
	n := t.locate(filter)
	if n == nil {
		return false, false
	}
	last, found = n.values.remove(v)
	if last {
		t.finish(n)
		t.prune(n)
	}
	return last, found
}

func (t *trie[V]) replace(filter string, old, new V) (ok, smaller bool) {
	n := t.locate(filter)
	if n == nil {
		return false, false
	}
	return n.values.replace(old, new)
}

// locate returns the node that is the end of filter, or nil.
func (t *trie[V]) locate(filter string) *node[V] {
	n := &t.root
	for rest := filter; ; {
		n = n.branch.find(rest)
		if n == nil || !hasLevels(rest, n.label) {
			return nil
		}
		if len(rest) == len(n.label) {
			if n.end == 0 {
				return nil
			}
			return n
		}
		rest = rest[len(n.label)+1:]
	}
}

// begin makes n the end of a filter with the value v.
func (t *trie[V]) begin(n *node[V], v V) {
	t.ends = append(t.ends, n)
	n.end = len(t.ends)
	n.values = valueSet[V]{one: v}
	t.count.Store(int64(len(t.ends)))
}

// finish records that n is no longer the end of a filter.
func (t *trie[V]) finish(n *node[V]) {
	top := len(t.ends) - 1
	t.ends[n.end-1] = t.ends[top]
	t.ends[n.end-1].end = n.end
	t.ends[top] = nil
	t.ends = t.ends[:top]
	if top == 0 || top < cap(t.ends)/8 {
		t.ends = append([]*node[V](nil), t.ends...) // nil if there are no filters
	}
	n.end = 0
	n.values = valueSet[V]{}
	t.count.Store(int64(top))
}

// prune removes n, at which no filter ends, if it has no children. If a node then has only one
// child and is not the end of a filter, prune merges the two.
func (t *trie[V]) prune(n *node[V]) {
	if n.branch == nil {
		parent := n.parent
		parent.branch.remove(n)
		if parent.branch.count() == 0 {
			parent.branch = nil
		}
		n = parent
	}
	if n != &t.root && n.end == 0 && n.branch.count() == 1 {
		// The child is kept and not n, because its children and trie.ends refer to it.
		child := n.branch.only()
		child.label = n.label + "/" + child.label
		child.parent = n.parent
		n.parent.branch.replace(n, child)
	}
}

// split inserts a new node above n, with the first k bytes of n's label, and returns it. Both
// labels are copied, so that a short label does not keep the memory of a long one.
func split[V comparable](n *node[V], k int) *node[V] {
	head := &node[V]{label: strings.Clone(n.label[:k]), parent: n.parent}
	n.parent.branch.replace(n, head)
	n.label = strings.Clone(n.label[k+1:])
	head.adopt(n)
	return head
}

func (n *node[V]) adopt(child *node[V]) {
	if n.branch == nil {
		n.branch = new(branch[V])
	}
	child.parent = n
	n.branch.put(child)
}

// filter returns the labels from the root to n as one filter.
func (n *node[V]) filter() string {
	size := -1
	for p := n; p.parent != nil; p = p.parent {
		size += len(p.label) + 1
	}
	buf := make([]byte, size)
	for p := n; p.parent != nil; p = p.parent {
		size -= len(p.label)
		copy(buf[size:], p.label)
		if size > 0 {
			size--
			buf[size] = '/'
		}
	}
	return string(buf)
}

// appendMatches appends the values of the filters that match name.
func (t *trie[V]) appendMatches(dst []V, name string) []V {
	root := t.root.branch
	switch {
	case root == nil || name == "":
		return dst
	case name[0] == '$': // filters that begin with a wildcard do not match [MQTT-4.7.2-1]
		if child := root.literal(firstLevel(name)); child != nil {
			return child.enter(dst, name, 0)
		}
		return dst
	}
	return t.root.descend(dst, name, 0)
}

// enter compares the label of n with the levels of name from pos on. If it matches, enter continues
// below n.
func (n *node[V]) enter(dst []V, name string, pos int) []V {
	end, whole, ok := matchLevels(n.label, name, pos)
	switch {
	case !ok:
		return dst
	case whole:
		return n.values.appendTo(dst)
	}
	return n.descend(dst, name, end)
}

// descend appends the values of all filters at and below n that match name. The labels up to n have
// matched the levels of name before pos.
//
// It calls itself only if both '+' and a literal child can match, and otherwise uses a loop. The
// depth of the recursion is therefore limited by the number of nodes where filters differ, and not
// by the number of levels in name.
func (n *node[V]) descend(dst []V, name string, pos int) []V {
	for {
		if n.branch != nil && n.branch.hash != nil {
			dst = n.branch.hash.values.appendTo(dst) // "a/#" also matches "a"
		}
		if pos > len(name) {
			if n.end != 0 {
				dst = n.values.appendTo(dst)
			}
			return dst
		}
		if n.branch == nil {
			return dst
		}
		next := n.branch.plus
		other := n.branch.literal(name[pos:levelEnd(name, pos)])
		if next == nil {
			next = other
			other = nil
		}
		if next == nil {
			return dst
		}
		if other != nil {
			dst = other.enter(dst, name, pos)
		}
		end, whole, ok := matchLevels(next.label, name, pos)
		switch {
		case !ok:
			return dst
		case whole:
			return next.values.appendTo(dst)
		}
		n, pos = next, end
	}
}

// hasLevels reports whether s starts with the complete levels of prefix.
func hasLevels(s, prefix string) bool {
	return strings.HasPrefix(s, prefix) && (len(s) == len(prefix) || s[len(prefix)] == '/')
}

// commonLevels returns the length of the complete levels that a and b have in common, without the
// slash after them. The first levels must be equal.
func commonLevels(a, b string) int {
	n := min(len(a), len(b))
	k := 0 // the end of the last level that is known to be equal
	for i := range n {
		if a[i] != b[i] {
			return k
		}
		if a[i] == '/' {
			k = i
		}
	}
	if (len(a) == n || a[n] == '/') && (len(b) == n || b[n] == '/') {
		return n
	}
	return k
}

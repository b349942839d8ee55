package topics

import "strings"

// matchNames calls fn for the names at and below root that filter matches. If a name does not
// match, it calculates the smallest name that could match next, and continues there.
func matchNames[V any](root *page[V], filter, first string, fn func(name string, v V) bool) {
	c := cursor[V]{path: make([]step[V], 0, usualDepth)}
	target := appendLiteral(nil, filter)
	if compareLevels(first, target) > 0 {
		target = append(target[:0], first...)
	}
	c.seek(root, target)
	for {
		it := c.item()
		if it == nil {
			return
		}
		if hiddenFrom(it.name, filter) {
			c.seek(root, []byte{'$' + 1}) // after all names that begin with '$'
			continue
		}
		verdict, next := judge(filter, it.name, target[:0])
		switch verdict {
		case noneLeft:
			return
		case matches:
			if !fn(it.name, it.v) {
				return
			}
			c.next()
		case leapTo:
			target = next
			// Often the next name is already far enough. Then a step is faster than a search.
			c.next()
			it = c.item()
			if it != nil && compareLevels(it.name, target) < 0 {
				c.seek(root, target)
			}
		}
	}
}

type verdict int

const (
	matches  verdict = iota // the filter matches the name
	leapTo                  // it does not match, and matches no name before next
	noneLeft                // it does not match, and matches no later name either
)

// judge compares filter with name level by level. It writes next to buf.
func judge(filter, name string, buf []byte) (v verdict, next []byte) {
	at, pos := 0, 0 // the positions of the next levels of filter and name
	plus := -1      // the end of the last level of name that a '+' has matched
	for at <= len(filter) {
		if filter[at:] == "#" {
			return matches, buf
		}
		if pos > len(name) { // name has too few levels; names that match may be below it
			buf = append(append(buf, name...), '/')
			return leapTo, appendLiteral(buf, filter[at:])
		}
		filterEnd, nameEnd := levelEnd(filter, at), levelEnd(name, pos)
		level := filter[at:filterEnd]
		other := name[pos:nameEnd]
		switch {
		case level == "+":
			plus = nameEnd
		case other < level: // names that match may follow, with the same parent
			return leapTo, appendLiteral(append(buf, name[:pos]...), filter[at:])
		case other > level:
			return behind(name, plus, buf)
		}
		at, pos = filterEnd+1, nameEnd+1
	}
	if pos > len(name) {
		return matches, buf
	}
	return behind(name, plus, buf)
}

// behind skips the level of name that the last '+' has matched, and everything below it. Without a
// '+' no further name can match.
func behind(name string, plus int, buf []byte) (v verdict, next []byte) {
	if plus < 0 {
		return noneLeft, buf
	}
	// A slash is less than all other bytes, and is followed by U+0000. So this is the smallest name
	// that is not below that level.
	return leapTo, append(append(buf, name[:plus]...), 0)
}

// appendLiteral appends the smallest text that the levels of filter match: the levels up to the
// first wildcard, with an empty level for a '+'.
func appendLiteral(buf []byte, filter string) []byte {
	for pos := 0; pos <= len(filter); {
		end := levelEnd(filter, pos)
		level := filter[pos:end]
		if level == "+" || level == "#" {
			filter = filter[:pos]
			if level == "#" {
				filter = strings.TrimSuffix(filter, "/") // because "a/#" also matches "a"
			}
			break
		}
		pos = end + 1
	}
	return append(buf, filter...)
}

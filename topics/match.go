package topics

import "strings"

// Match reports whether a TopicFilter matches a TopicName. Both must be valid, and filter must
// not have a "$share/" prefix. Match does not allocate, and its cost is proportional to the
// shorter of the two.
//
// Do not use Match to compare two filters: by its rules, "a/+" matches "a/#", so a client would
// be allowed too much. Use [Covers] for that.
//
// "a/#" matches "a" as well. A filter that starts with a wildcard does not match names that start
// with '$' [MQTT-4.7.2-1].
func Match(filter, name string) bool {
	if hiddenFrom(name, filter) {
		return false
	}
	end, whole, ok := matchLevels(filter, name, 0)
	return ok && (whole || end > len(name))
}

// HasWildcard reports whether filter contains '+' or '#'.
func HasWildcard(filter string) bool {
	return strings.IndexByte(filter, '#') >= 0 || strings.IndexByte(filter, '+') >= 0
}

// hiddenFrom reports whether filter cannot match name because name starts with '$' [MQTT-4.7.2-1].
func hiddenFrom(name, filter string) bool {
	return name != "" && name[0] == '$' && filter != "" && (filter[0] == '+' || filter[0] == '#')
}

// matchLevels compares label, which consists of complete levels of a filter, with the levels of
// name from pos on. ok reports whether all levels of label match. end is the position of the next
// level of name, or len(name)+1 if there is none. whole reports that label ends with '#', which
// matches the rest of name.
func matchLevels(label, name string, pos int) (end int, whole, ok bool) {
	for at := 0; at <= len(label); {
		if label[at:] == "#" {
			// "a/#" matches "a", so this is also true if name has no further level.
			return len(name) + 1, true, true
		}
		if pos > len(name) {
			return 0, false, false
		}
		labelEnd, nameEnd := levelEnd(label, at), levelEnd(name, pos)
		if level := label[at:labelEnd]; level != "+" && level != name[pos:nameEnd] {
			return 0, false, false
		}
		at, pos = labelEnd+1, nameEnd+1
	}
	return pos, false, true
}

// levelEnd returns the end of the level of s that starts at pos: the position of the next slash, or
// the end of s.
func levelEnd(s string, pos int) int {
	if i := strings.IndexByte(s[pos:], '/'); i >= 0 {
		return pos + i
	}
	return len(s)
}

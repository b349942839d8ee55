package retain

import (
	"math"
	"strings"

	"github.com/shoalmq/shoal/internal/base/chunks"
)

// In this file, a filter is the key of a TopicFilter.

// stepsBeforeSeek is the number of records that match passes over one by one before it searches.
// The next match is often near, and a step is much faster than a search.
const stepsBeforeSeek = 8

// match calls fn for the records from the key first on that match a filter, until it returns false.
// After a key that does not match, it goes on at the least key that could. It returns how many
// keys it has looked at.
func match(records *chunks.Map, filter, first string, fn func(key, rec string) bool) (visited int) {
	return matchWithin(math.MaxInt, records, filter, first, fn)
}

// matchWithin is match, but gives up when it has looked at most keys.
func matchWithin(most int, records *chunks.Map, filter, first string, fn func(key, rec string) bool,
) (visited int) {
	var room [usualKey]byte
	target := appendLiteral(room[:0], filter)
	if first > string(target) {
		target = append(target[:0], first...)
	}
	for seeks := true; seeks; {
		seeks = false
		steps := 0
		for key, rec := range records.From(aliasString(target)) {
			visited++
			if visited == most {
				return visited
			}
			if key < aliasString(target) {
				steps++
				seeks = steps == stepsBeforeSeek
				if seeks {
					break
				}
				continue
			}
			steps = 0
			if isHidden(filter, key) {
				target = append(target[:0], dollar+1)
				continue
			}
			var matches bool
			matches, target = compare(filter, key, target[:0])
			if matches && !fn(key, rec) || !matches && len(target) == 0 {
				return visited
			}
		}
	}
	return visited
}

// isHidden reports whether a key starts with "$", and the filter with a wildcard [MQTT-4.7.2-1].
func isHidden(filter, key string) bool {
	return strings.HasPrefix(key, string(dollar)) &&
		(strings.HasPrefix(filter, singleLevel) || strings.HasPrefix(filter, multiLevel))
}

// compare reports whether a filter matches a key. If not, it appends the least greater key that may
// match to b, or nothing if there is none.
func compare(filter, key string, b []byte) (matches bool, next []byte) {
	at := 0        // where the next level of key begins
	wildcard := -1 // where the level of key ends that the last "+" has matched
	for more := true; more; {
		if filter == multiLevel {
			return true, b
		}
		if at > len(key) { // the keys below this one may match
			b = append(append(b, key...), separator...)
			return false, appendLiteral(b, filter)
		}
		level, _, _ := strings.Cut(key[at:], separator)
		wanted, rest, hasRest := strings.Cut(filter, separator)
		switch {
		case wanted == singleLevel:
			wildcard = at + len(level)
		case level < wanted:
			return false, appendLiteral(append(b, key[:at]...), filter)
		case level > wanted:
			return false, appendNextSibling(b, key, wildcard)
		}
		at += len(level) + 1
		filter, more = rest, hasRest
	}
	if at > len(key) {
		return true, b
	}
	return false, appendNextSibling(b, key, wildcard)
}

// appendNextSibling appends the least key that follows key[:end] and all keys below that. It
// appends nothing if end is negative.
func appendNextSibling(b []byte, key string, end int) []byte {
	if end < 0 {
		return b
	}
	return append(append(b, key[:end]...), separator[0]+1)
}

// appendLiteral appends the part of a filter before its first wildcard. No less key matches.
func appendLiteral(b []byte, filter string) []byte {
	if literal, _, found := strings.Cut(filter, singleLevel); found {
		return append(b, literal...)
	}
	if literal, found := strings.CutSuffix(filter, multiLevel); found {
		return append(b, strings.TrimSuffix(literal, separator)...) // "a/#" also matches "a"
	}
	return append(b, filter...)
}

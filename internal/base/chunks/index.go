package chunks

import (
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"
)

// Index has pairs of a TopicFilter and a member, such as a ClientID, and finds those whose filters
// match a TopicName. It takes a quarter of the memory of a topics.Index, and is slower. Filters are
// valid, and have no "$share/{ShareName}/". Any goroutine may call it. The zero Index is empty.
type Index struct {
	pairs   Map // the key is the filter, a zero byte and the member
	version atomic.Uint64
	len     atomic.Int64 // it can be read without a lock
	// These count the pairs by the level at which their filters have "+", have "#", or end without
	// "#". Match searches only where there is something to find.
	plus, hash, ends [countedLevels]atomic.Int64
}

// countedLevels is the number of levels that are counted apart. The last counts all deeper ones.
const countedLevels = 16

// Pair is an entry of an Index.
type Pair struct{ Filter, Member, Value string }

func pairOf(key, value string) Pair {
	filter, member, _ := strings.Cut(key, "\x00")
	return Pair{filter, member, value}
}

// Len returns the number of pairs.
func (x *Index) Len() int { return int(x.len.Load()) }

// Bytes returns the size of all pairs.
func (x *Index) Bytes() int { return x.pairs.Bytes() }

// Version returns a number that changes with each change, before the method that makes it returns.
func (x *Index) Version() uint64 { return x.version.Load() }

// Add adds a pair or changes its value, and reports whether it is new.
func (x *Index) Add(filter, member, value string) (isNew bool) {
	x.count(filter, 1) // first, so that no Match passes over a pair that is there
	_, replaced := x.pairs.Put(filter+"\x00"+member, value)
	if replaced {
		x.count(filter, -1)
	}
	x.version.Add(1)
	return !replaced
}

// Remove removes a pair, and reports whether it was there.
func (x *Index) Remove(filter, member string) (found bool) {
	_, found = x.pairs.Delete(filter + "\x00" + member)
	if found {
		x.count(filter, -1)
		x.version.Add(1)
	}
	return found
}

// Has reports whether the Index has a pair.
func (x *Index) Has(filter, member string) bool {
	_, has := x.pairs.Get(filter + "\x00" + member)
	return has
}

// HasFilter reports whether a filter has any member.
func (x *Index) HasFilter(filter string) bool { return x.hasPrefix(filter + "\x00") }

func (x *Index) hasPrefix(prefix string) bool {
	key, _, _ := x.pairs.Seek(prefix)
	return strings.HasPrefix(key, prefix)
}

func (x *Index) count(filter string, n int64) {
	x.len.Add(n)
	depth := -1
	for level := range strings.SplitSeq(filter, "/") {
		depth = min(depth+1, countedLevels-1)
		switch level {
		case "+":
			x.plus[depth].Add(n)
		case "#":
			x.hash[depth].Add(n)
			return
		}
	}
	x.ends[depth].Add(n)
}

// From returns the pairs whose filters are not less than first, by filter and then by member. See
// Map.From for changes during the loop.
func (x *Index) From(first string) iter.Seq[Pair] { return pairsOf(&x.pairs, first) }

// Filters returns the filters that have members, in order.
func (x *Index) Filters() iter.Seq[string] {
	return func(yield func(string) bool) {
		key, _, ok := x.pairs.Seek("")
		for ok {
			filter := pairOf(key, "").Filter
			if !yield(filter) {
				return
			}
			key, _, ok = x.pairs.Seek(filter + "\x01")
		}
	}
}

// NextFilter returns the first filter that is not less than first, and the number of its members.
// That is 0 if there is no such filter.
func (x *Index) NextFilter(first string) (filter string, members int) {
	for p := range x.From(first) {
		if members > 0 && p.Filter != filter {
			break
		}
		filter = p.Filter
		members++
	}
	return filter, members
}

// Snapshot returns the pairs that the Index has now, in the order of From.
func (x *Index) Snapshot() iter.Seq[Pair] { return pairsOf(x.pairs.Snapshot(), "") }

func pairsOf(m *Map, first string) iter.Seq[Pair] {
	return func(yield func(Pair) bool) {
		for key, value := range m.From(first) {
			if !yield(pairOf(key, value)) {
				return
			}
		}
	}
}

// Match calls yield for the pairs whose filters match a TopicName, until it returns false. It
// keeps nothing of topic. See Map.From for changes during the loop.
func (x *Index) Match(topic string, yield func(Pair) bool) {
	x.candidates(topic, func(filter []byte) bool { return x.members(filter, yield) })
}

// MatchingFilters returns the filters that have members and match a TopicName.
func (x *Index) MatchingFilters(topic string) (filters []string) {
	x.candidates(topic, func(filter []byte) bool {
		if x.HasFilter(asString(filter)) {
			filters = append(filters, string(filter))
		}
		return true
	})
	return filters
}

// Members returns the pairs of one filter. See Map.From for changes during the loop.
func (x *Index) Members(filter string) iter.Seq[Pair] {
	return func(yield func(Pair) bool) { x.members([]byte(filter), yield) }
}

// candidates calls yield for the filters that match a TopicName and may have members, until it
// returns false. yield may append to the filter, but not keep it.
func (x *Index) candidates(topic string, yield func(filter []byte) bool) {
	buf := buffers.Get().(*[256]byte)
	defer buffers.Put(buf)
	x.match(buf[:0], topic, 0, yield)
}

// buffers has the memory in which Match builds the keys that it looks for.
var buffers = sync.Pool{New: func() any { return new([256]byte) }}

// match is candidates for the filters that start with prefix, which has depth levels and a slash
// after each. rest has the remaining levels of the topic. match returns false if yield has.
func (x *Index) match(prefix []byte, rest string, depth int, yield func([]byte) bool) bool {
	for ; ; depth++ {
		counted := min(depth, countedLevels-1)
		if counted == countedLevels-1 && !x.hasPrefix(asString(prefix)) {
			return true // a topic can have thousands of levels
		}
		level, after, hasMore := strings.Cut(rest, "/")
		// A filter that starts with a wildcard matches no topic with "$" [MQTT-4.7.2-1].
		allowsWildcard := depth > 0 || !strings.HasPrefix(level, "$")
		if allowsWildcard && x.hash[counted].Load() > 0 && !yield(append(prefix, '#')) {
			return false
		}
		if allowsWildcard && x.plus[counted].Load() > 0 {
			plus := append(prefix, '+') //nolint:gocritic // prefix keeps its length
			switch {
			case !x.hasPrefix(asString(plus)):
			case hasMore && !x.match(append(plus, '/'), after, depth+1, yield):
				return false
			case !hasMore && !x.matchEnd(plus, depth, yield):
				return false
			}
		}
		prefix = append(prefix, level...)
		if !hasMore {
			return x.matchEnd(prefix, depth, yield)
		}
		prefix = append(prefix, '/')
		rest = after
	}
}

// matchEnd is match for a filter that has matched the whole topic with its level at depth.
func (x *Index) matchEnd(filter []byte, depth int, yield func([]byte) bool) bool {
	if x.ends[min(depth, countedLevels-1)].Load() > 0 && !yield(filter) {
		return false
	}
	// "a/#" also matches "a" [MQTT-4.7.1-2].
	return x.hash[min(depth+1, countedLevels-1)].Load() == 0 || yield(append(filter, "/#"...))
}

// members calls yield for the pairs of one filter, and returns false if yield has.
func (x *Index) members(filter []byte, yield func(Pair) bool) bool {
	prefix := asString(append(filter, 0))
	for key, value := range x.pairs.From(prefix) {
		if !strings.HasPrefix(key, prefix) {
			break
		}
		if !yield(Pair{key[:len(filter)], key[len(prefix):], value}) {
			return false
		}
	}
	return true
}

// asString returns b without a copy, for a search that does not keep it.
func asString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

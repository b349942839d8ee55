package chunks

import (
	"slices"
	"strings"
)

// Recent finds matches in one Index and remembers those of the last TopicName, because publishers
// often send several messages to one topic in a row. One goroutine uses it at a time.
type Recent struct {
	version uint64
	topic   []byte // empty unless found has all its matches
	found   []Pair
}

// Matches returns the pairs whose filters match a topic, but stops looking after limit. If it has
// found all, they are sorted by their members. The result is valid until the next call.
func (r *Recent) Matches(x *Index, topic string, limit int) []Pair {
	version := x.Version()
	if r.version == version && string(r.topic) == topic {
		return r.found
	}
	r.version, r.topic, r.found = version, r.topic[:0], r.found[:0]
	x.Match(topic, func(p Pair) bool {
		r.found = append(r.found, p)
		return len(r.found) < limit
	})
	if len(r.found) < limit {
		r.topic = append(r.topic, topic...)
		slices.SortFunc(r.found, func(a, b Pair) int { return strings.Compare(a.Member, b.Member) })
	}
	return r.found
}

// Forget removes the references to the last matches.
func (r *Recent) Forget() {
	r.topic = r.topic[:0]
	r.found = nil
}

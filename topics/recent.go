package topics

// Recent finds matches in an Index and remembers those of the last TopicName, because publishers
// often send several messages to one topic in a row. One goroutine uses it at a time. The zero
// value is ready for use.
type Recent[V comparable] struct {
	index   *Index[V]
	version uint64
	name    []byte
	found   []V
	used    int // the greatest length of found since Forget
}

// Matches returns the values of all filters in x that match name, as [Index.AppendMatches] does.
// The caller must not change the result, which is valid until the next call. name is not kept.
func (r *Recent[V]) Matches(x *Index[V], name string) []V {
	version := x.Version()
	if r.index == x && r.version == version && string(r.name) == name {
		return r.found
	}
	r.index, r.version = x, version
	r.name = append(r.name[:0], name...)
	r.found = x.AppendMatches(r.found[:0], name)
	r.used = max(r.used, len(r.found))
	return r.found
}

// largestRecent is the number of matches up to which Forget always keeps their memory.
const largestRecent = 4096

// Forget removes the references to the last matches and to the Index.
func (r *Recent[V]) Forget() {
	clear(r.found[:r.used])
	if cap(r.found) > max(largestRecent, 2*r.used) {
		r.found = nil
	}
	r.index = nil
	r.found, r.used = r.found[:0], 0
}

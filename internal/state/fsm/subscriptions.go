package fsm

import (
	"iter"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/sorted"
)

// Subscriptions has the encoded subscriptions of a session, sorted by their filters. The zero value
// is empty.
type Subscriptions struct {
	// The subscriptions are packed into one string, which is also their form in a record.
	packed string
	set    *subscriptionSet // replaces packed when a change would copy more than maxPackedBytes
}

type subscriptionSet struct {
	sorted.Set[subscription]
	bytes int // what the subscriptions would take if they were packed
}

func (set *subscriptionSet) put(sub subscription) {
	set.bytes += sub.size() - set.Get(sub.filter).size()
	set.Put(sub)
}

// maxPackedBytes limits what a change of one subscription copies.
const maxPackedBytes = 512

// subscription is an encoded subscription, which is never empty, with its filter.
type subscription struct{ filter, encoded string }

func (s subscription) Key() string { return s.filter }

// pack appends the subscription in the form that unpack reads: the length of the encoding, the
// position and the length of the filter, and the encoding. The filter follows unless the encoding
// contains it.
func (s subscription) pack(b []byte) []byte {
	text := s.encoded
	at := strings.Index(text, s.filter)
	if at < 0 {
		at = len(text)
		text += s.filter
	}
	for _, n := range [...]int{len(s.encoded), at, len(s.filter)} {
		b = codec.AppendUint(b, uint64(n))
	}
	return append(b, text...)
}

// size returns the number of bytes that pack appends, and 0 for the zero value.
func (s subscription) size() int {
	if s.encoded == "" {
		return 0
	}
	return len(s.pack(make([]byte, 0, maxPackedBytes)))
}

// unpack returns the first subscription of a packed string, and the rest of the string.
func unpack(packed string) (sub subscription, rest string) {
	r := codec.NewStringReader(packed)
	encodedEnd := r.Uint()
	filterStart := r.Uint()
	filterEnd := filterStart + r.Uint()
	text := packed[len(packed)-len(r.Rest()):]
	sub = subscription{filter: text[filterStart:filterEnd], encoded: text[:encodedEnd]}
	return sub, text[max(encodedEnd, filterEnd):]
}

// SubscriptionsOf returns the encoded subscriptions of a map by filter.
func SubscriptionsOf(encoded map[string][]byte) (s Subscriptions) {
	for filter, b := range encoded {
		s.put(filter, b)
	}
	return s
}

// readSubscriptions reads a count, and then filters with their encoded subscriptions. It packs them
// in one step as long as they are sorted.
func readSubscriptions(r *codec.Reader) (s Subscriptions) {
	packed := make([]byte, 0, maxPackedBytes+8)
	var others []subscription
	last := ""
	for range r.Count() {
		sub := subscription{filter: r.StringRef(), encoded: r.StringRef()}
		switch {
		case sub.encoded == "":
		case sub.filter > last:
			packed = sub.pack(packed)
			last = sub.filter
		default:
			others = append(others, sub)
		}
	}
	s.packed = string(packed)
	for _, sub := range others {
		s.put(strings.Clone(sub.filter), []byte(sub.encoded))
	}
	return s
}

func (s *Subscriptions) put(filter string, encoded []byte) {
	if s.set == nil && len(s.packed)+len(filter)+len(encoded) <= maxPackedBytes {
		s.repack(filter, subscription{filter, string(encoded)}.pack(nil))
		return
	}
	s.ensureSet()
	sub := subscription{filter, string(encoded)}
	if at := strings.Index(sub.encoded, filter); at >= 0 { // then the filter is in memory once
		sub.filter = sub.encoded[at : at+len(filter)]
	}
	s.set.put(sub)
}

func (s *Subscriptions) ensureSet() {
	if s.set != nil {
		return
	}
	set := new(subscriptionSet)
	for sub := range s.each {
		set.put(sub)
	}
	*s = Subscriptions{set: set}
}

// pack returns the subscriptions in the form of Subscriptions.packed.
func (s *Subscriptions) pack() string {
	if s.set == nil {
		return s.packed
	}
	b := make([]byte, 0, s.set.bytes)
	for sub := range s.each {
		b = sub.pack(b)
	}
	return string(b)
}

// isSlowToPack reports whether pack would take much longer than a change.
func (s *Subscriptions) isSlowToPack() bool {
	return s.set != nil && s.set.bytes > 16*maxPackedBytes
}

// repack replaces the packed subscription for a filter by another, or by nothing.
func (s *Subscriptions) repack(filter string, packed []byte) {
	b := make([]byte, 0, maxPackedBytes+8)
	rest := s.packed
	for rest != "" {
		sub, after := unpack(rest)
		if sub.filter > filter {
			break
		}
		if sub.filter < filter {
			b = append(b, rest[:len(rest)-len(after)]...)
		}
		rest = after
	}
	b = append(b, packed...)
	s.packed = string(append(b, rest...))
}

func (s *Subscriptions) delete(filter string) {
	if s.set == nil && len(s.packed) <= maxPackedBytes {
		s.repack(filter, nil)
		return
	}
	s.ensureSet()
	s.set.bytes -= s.set.Get(filter).size()
	s.set.Delete(filter)
}

func (s *Subscriptions) clone() Subscriptions {
	if s.set == nil {
		return *s
	}
	return Subscriptions{set: &subscriptionSet{s.set.Clone(), s.set.bytes}}
}

// bytes returns the size of the subscriptions when they are packed.
func (s *Subscriptions) bytes() int {
	if s.set != nil {
		return s.set.bytes
	}
	return len(s.packed)
}

// Len returns the number of subscriptions.
func (s *Subscriptions) Len() (n int) {
	if s.set != nil {
		return s.set.Len()
	}
	for range s.each {
		n++
	}
	return n
}

func (s *Subscriptions) each(yield func(subscription) bool) {
	if s.set != nil {
		s.set.All()(yield)
		return
	}
	for rest := s.packed; rest != ""; {
		var sub subscription
		sub, rest = unpack(rest)
		if !yield(sub) {
			return
		}
	}
}

// hasShared reports whether one of the subscriptions is shared.
func (s *Subscriptions) hasShared() bool {
	for sub := range s.each {
		if sub.filter >= sharePrefix { // the filters are sorted, and few come before this
			return isShared(sub.filter)
		}
	}
	return false
}

// Filters returns the filters.
func (s *Subscriptions) Filters() iter.Seq[string] {
	return func(yield func(string) bool) {
		s.each(func(sub subscription) bool { return yield(sub.filter) })
	}
}

// All returns each filter with a copy of its encoded subscription.
func (s *Subscriptions) All() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		s.each(func(sub subscription) bool { return yield(sub.filter, []byte(sub.encoded)) })
	}
}

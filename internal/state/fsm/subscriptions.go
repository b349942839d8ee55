package fsm

import (
	"encoding/binary"
	"iter"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/sorted"
)

// Subscriptions has the encoded subscriptions of a session, sorted by their filters. The zero value
// is empty.
type Subscriptions struct {
	// Most sessions have few subscriptions, which are packed into one string. Every node has them
	// for every session, and one string costs the garbage collector least.
	packed string
	set    *subscriptionSet // replaces packed once that exceeds maxPackedBytes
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
		b = binary.BigEndian.AppendUint16(b, uint16(n))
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
	number := func(i int) int { return int(packed[2*i])<<8 | int(packed[2*i+1]) }
	encodedEnd := number(0)
	filterStart := number(1)
	filterEnd := filterStart + number(2)
	text := packed[6:]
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
// in one step as long as they are few and sorted.
func readSubscriptions(r *codec.Reader) (s Subscriptions) {
	packed := make([]byte, 0, maxPackedBytes+8)
	var others []subscription
	last := ""
	for range r.Count() {
		sub := subscription{filter: r.StringRef(), encoded: r.StringRef()}
		switch {
		case sub.encoded == "":
		case sub.filter > last && len(packed)+len(sub.filter)+len(sub.encoded) <= maxPackedBytes:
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
	if s.set == nil {
		set := new(subscriptionSet)
		for sub := range s.each {
			set.put(sub)
		}
		*s = Subscriptions{set: set}
	}
	sub := subscription{filter, string(encoded)}
	if at := strings.Index(sub.encoded, filter); at >= 0 { // then the filter is in memory once
		sub.filter = sub.encoded[at : at+len(filter)]
	}
	s.set.put(sub)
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
	if s.set != nil {
		s.set.bytes -= s.set.Get(filter).size()
		s.set.Delete(filter)
	} else {
		s.repack(filter, nil)
	}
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
		if isShared(sub.filter) {
			return true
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

package fsm

import (
	"iter"
	"strings"

	"github.com/shoalmq/shoal/internal/sorted"
)

// Subscriptions has the encoded subscriptions of a session, sorted by their filters. The zero value
// is empty.
type Subscriptions struct{ set sorted.Set[subscription] }

type subscription struct{ filter, encoded string }

func (s subscription) Key() string { return s.filter }

// SubscriptionsOf returns the encoded subscriptions of a map by filter.
func SubscriptionsOf(encoded map[string][]byte) (s Subscriptions) {
	for filter, b := range encoded {
		s.put(filter, b)
	}
	return s
}

func (s *Subscriptions) put(filter string, encoded []byte) {
	sub := subscription{filter, string(encoded)}
	if at := strings.Index(sub.encoded, filter); at >= 0 { // then the filter is in memory once
		sub.filter = sub.encoded[at : at+len(filter)]
	}
	s.set.Put(sub)
}

// Len returns the number of subscriptions.
func (s *Subscriptions) Len() int { return s.set.Len() }

// Filters returns the filters.
func (s *Subscriptions) Filters() iter.Seq[string] {
	return func(yield func(string) bool) {
		s.set.All()(func(sub subscription) bool { return yield(sub.filter) })
	}
}

// All returns each filter with a copy of its encoded subscription.
func (s *Subscriptions) All() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		s.set.All()(func(sub subscription) bool { return yield(sub.filter, []byte(sub.encoded)) })
	}
}

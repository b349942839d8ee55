package filterlist

import (
	"iter"

	"github.com/shoalmq/shoal/topics"
)

// Matcher finds the TopicFilters of a list that match a TopicName. It never changes, and may be
// used concurrently. The zero Matcher is that of an empty list.
type Matcher struct {
	filters []string
	index   Index
}

// NewMatcher returns the Matcher of filters, which the caller must not change afterwards.
func NewMatcher(filters []string) Matcher {
	return Matcher{filters, New(len(filters), func(i int) string { return filters[i] })}
}

// IsEmpty reports whether the list has no filters.
func (m Matcher) IsEmpty() bool { return len(m.filters) == 0 }

// Matching returns the positions of the filters that match a TopicName, in order.
func (m Matcher) Matching(name string) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range m.index.For(name) {
			if topics.Match(m.filters[i], name) && !yield(i) {
				return
			}
		}
	}
}

// Matches reports whether any filter matches a TopicName.
func (m Matcher) Matches(name string) bool {
	for range m.Matching(name) {
		return true
	}
	return false
}

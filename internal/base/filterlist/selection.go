package filterlist

import (
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Selection selects the subscriptions whose TopicFilter is covered by a filter of a list. An empty
// list selects all. A Selection never changes, and may be used concurrently.
type Selection struct {
	filters []string
	index   Index
}

// NewSelection returns the Selection of filters, which the caller must not change afterwards.
func NewSelection(filters []string) Selection {
	return Selection{filters, New(len(filters), func(i int) string { return filters[i] })}
}

// has reports whether a subscription is selected. Its filter may start with "$share/NAME/".
func (s Selection) has(filter string) bool {
	if len(s.filters) == 0 {
		return true
	}
	if share, ok, err := topics.ParseShare(filter); ok && err == nil {
		filter = share.Filter
	}
	for i := range s.index.For(filter) {
		if topics.Covers(s.filters[i], filter) {
			return true
		}
	}
	return false
}

// Filters returns the TopicFilters that are selected.
func (s Selection) Filters(all []string) (selected []string) {
	for _, filter := range all {
		if s.has(filter) {
			selected = append(selected, filter)
		}
	}
	return selected
}

// Subscriptions returns the subscriptions that are selected.
func (s Selection) Subscriptions(all []packets.Subscription) (selected []packets.Subscription) {
	for _, sub := range all {
		if s.has(sub.TopicFilter) {
			selected = append(selected, sub)
		}
	}
	return selected
}

package metrics

import (
	"slices"
	"sync/atomic"

	"github.com/shoalmq/shoal/topics"
)

// TopicCounts counts the messages that match a few topic filters. The zero value has no filter.
type TopicCounts struct {
	chosen atomic.Pointer[[]*topicCounter] // nil without filters
}

type topicCounter struct {
	filter          string
	messages, bytes atomic.Uint64
}

// TopicCount is the number of messages of a filter, and the size of their payloads.
type TopicCount struct {
	Filter          string
	Messages, Bytes uint64
}

// On reports whether there is a filter. It costs one atomic load.
func (t *TopicCounts) On() bool { return t.chosen.Load() != nil }

func (t *TopicCounts) counters() []*topicCounter {
	if list := t.chosen.Load(); list != nil {
		return *list
	}
	return nil
}

// Add counts a message for each filter that matches.
func (t *TopicCounts) Add(topic string, size int) {
	for _, c := range t.counters() {
		if topics.Match(c.filter, topic) {
			c.messages.Add(1)
			c.bytes.Add(uint64(size))
		}
	}
}

// Choose replaces the filters. Those that stay keep their counts. Calls must not overlap.
func (t *TopicCounts) Choose(filters []string) {
	if len(filters) == 0 {
		t.chosen.Store(nil)
		return
	}
	old := t.counters()
	list := make([]*topicCounter, len(filters))
	for i, filter := range filters {
		list[i] = &topicCounter{filter: filter}
		at := slices.IndexFunc(old, func(c *topicCounter) bool { return c.filter == filter })
		if at >= 0 {
			list[i] = old[at]
		}
	}
	t.chosen.Store(&list)
}

// Counts returns the counts in the order of the filters.
func (t *TopicCounts) Counts() (list []TopicCount) {
	for _, c := range t.counters() {
		list = append(list, TopicCount{c.filter, c.messages.Load(), c.bytes.Load()})
	}
	return list
}

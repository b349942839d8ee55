package inventory

import (
	"encoding/json"
	"slices"

	"github.com/shoalmq/shoal/topics"
)

// The topic filters whose messages are counted are one record of a replicated table. Package admin
// writes it, and each broker watches it.
const (
	CountedTable = "shoal.metrics"
	CountedKey   = "topic-filters"
	// MaxCounted is small, because each message is compared with each filter.
	MaxCounted = 32
)

// EncodeCounted returns the value of the record; nil, which deletes it, if there are no filters.
func EncodeCounted(filters []string) []byte {
	if len(filters) == 0 {
		return nil
	}
	value, _ := json.Marshal(filters) // it has only strings
	return value
}

// DecodeCounted returns the filters in the record, sorted. It leaves out what is not valid, since
// an application can write to any table.
func DecodeCounted(value []byte) (filters []string) {
	if json.Unmarshal(value, &filters) != nil {
		return nil
	}
	filters = slices.DeleteFunc(filters,
		func(f string) bool { return topics.ValidateFilter(f) != nil })
	slices.Sort(filters)
	filters = slices.Compact(filters)
	return filters[:min(len(filters), MaxCounted)]
}

// Package filterlist searches an ordered list whose items have TopicFilters, such as access rules
// or rewrites. It only narrows the list down. The caller decides whether an item applies.
package filterlist

import (
	"crypto/sha256"
	"iter"
	"runtime"
	"slices"
	"strings"
	"sync"
	"weak"

	"github.com/shoalmq/shoal/topics"
)

// longestScanned is the length up to which a list has no index, which takes several kilobytes.
const longestScanned = 32

// longestScannedForFilters is the length up to which a TopicFilter with wildcards gets all items.
// That search needs more memory, and a client may have a list of its own.
const longestScannedForFilters = 256

// Index finds the positions of items in a list. It never changes, and may be used concurrently. The
// zero Index is that of an empty list.
type Index struct {
	length int
	// search is nil for a short list. As a function it hides the generic types of package topics,
	// which each package that can reach an Index would compile again.
	search func(topic string) (found []int, isNarrowed bool)
}

// New returns the Index of a list. filterAt returns a valid TopicFilter that matches each TopicName
// to which an item may apply, or "" for all of them. It is called at the first search.
//
//go:noinline
func New(length int, filterAt func(position int) string) Index {
	if length <= longestScanned {
		return Index{length: length}
	}
	built := sync.OnceValue(func() *index {
		filters := make([]string, length)
		for i := range filters {
			filters[i] = filterAt(i)
		}
		return indexOf(filters)
	})
	return Index{length, func(topic string) ([]int, bool) {
		switch {
		case topics.ValidateName(topic) == nil:
			return built().search(topic), true
		case length > longestScannedForFilters && topics.ValidateFilter(topic) == nil:
			return built().searchOverlaps(topic, length/4)
		}
		return nil, false
	}}
}

// For returns the positions of the items that may apply to a topic, in order. For a TopicFilter
// with wildcards, those are at least the items whose filters overlap that filter. For an invalid
// topic, those are all items.
func (x Index) For(topic string) iter.Seq[int] {
	return func(yield func(int) bool) {
		var found []int
		n := x.length
		if x.search != nil {
			if some, isNarrowed := x.search(topic); isNarrowed {
				found, n = some, len(some)
			}
		}
		for i := range n {
			if found != nil {
				i = found[i]
			}
			if !yield(i) {
				return
			}
		}
	}
}

// Below returns a TopicFilter for all names that start with the complete levels of head. If there
// are none, it returns "", which also stands for the names that start with '$'.
func Below(head string) string {
	if i := strings.LastIndexByte(head, '/'); i >= 0 {
		return head[:i+1] + "#"
	}
	return ""
}

// index has the positions of the items.
type index struct {
	byFilter topics.Index[int]
	always   []int
	overlaps func() *overlaps // builds them at its first call; nil for a list that is scanned
}

func (x *index) search(name string) []int {
	found := x.byFilter.AppendMatches(slices.Clone(x.always), name)
	slices.Sort(found)
	return found
}

// searchOverlaps returns false if there are more than most, because a scan is then faster.
func (x *index) searchOverlaps(filter string, most int) (found []int, isNarrowed bool) {
	found = x.overlaps().appendTo(slices.Clone(x.always), filter, most)
	if len(found) > most {
		return nil, false
	}
	slices.Sort(found)
	return found, true
}

// indexes has a weak.Pointer for the hash of each list of filters that is in use. The connections
// of a fleet have equal lists, and so share one index.
var indexes sync.Map

func indexOf(filters []string) *index {
	key := sha256.Sum256([]byte(strings.Join(filters, "\x00")))
	if known, ok := indexes.Load(key); ok {
		if x := known.(weak.Pointer[index]).Value(); x != nil { //nolint:forcetypeassert // see indexes
			return x
		}
	}
	x := new(index)
	for i, filter := range filters {
		if filter == "" {
			x.always = append(x.always, i)
		} else {
			x.byFilter.AddOwned(filter, i)
		}
	}
	if len(filters) > longestScannedForFilters {
		x.overlaps = sync.OnceValue(func() *overlaps { return overlapsOf(filters) })
	}
	pointer := weak.Make(x)
	indexes.Store(key, pointer)
	forget := func(key [sha256.Size]byte) { indexes.CompareAndDelete(key, pointer) }
	runtime.AddCleanup(x, forget, key)
	return x
}

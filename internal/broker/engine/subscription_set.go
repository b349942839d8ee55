package engine

import (
	"iter"

	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/topics"
)

// subscriptionSet has the subscriptions of a session by their filters. The lock of the session
// guards the set, also during a search.
type subscriptionSet struct {
	sorted.Set[*Subscription]
	search *overlapSearch // nil unless a large set was searched since the last Put
}

// overlapSearch indexes the subscriptions once its scans have taken as long as that takes. Most
// sessions never need the memory of an index.
type overlapSearch struct {
	scans int
	list  []*Subscription // nil without an index; some may have been deleted since
	index filterlist.Index
}

const (
	// mostScanned is the number of subscriptions up to which a set gets no index.
	mostScanned = 256
	// scansPerIndex is about the time in which an index is built.
	scansPerIndex = 32
)

// Put adds a subscription, or replaces the one with its filter.
func (x *subscriptionSet) Put(sub *Subscription) {
	x.Set.Put(sub)
	x.search = nil
}

// Delete removes the subscription with a filter.
func (x *subscriptionSet) Delete(filter string) {
	x.Set.Delete(filter)
	if x.search != nil && 2*x.Len() < len(x.search.list) {
		x.search = nil
	}
}

// Shared returns the shared subscriptions, without a look at the others.
func (x *subscriptionSet) Shared() iter.Seq[*Subscription] {
	return func(yield func(*Subscription) bool) {
		for sub := range x.From("$share/") {
			if !sub.shared || !yield(sub) {
				return
			}
		}
	}
}

// AnyOverlaps reports whether a subscription overlaps a TopicFilter or a TopicName, and meets a
// condition.
func (x *subscriptionSet) AnyOverlaps(filter string, meets func(*Subscription) bool) bool {
	for sub := range x.candidates(filter) {
		if topics.Overlap(filter, sub.match()) && meets(sub) {
			return true
		}
	}
	return false
}

// candidates returns at least the subscriptions that overlap a filter.
func (x *subscriptionSet) candidates(filter string) iter.Seq[*Subscription] {
	if x.Len() <= mostScanned {
		return x.All()
	}
	if x.search == nil {
		x.search = new(overlapSearch)
	}
	search := x.search
	if search.scans < scansPerIndex {
		search.scans++
		return x.All()
	}
	if search.list == nil {
		search.list = x.Values()
		search.index = filterlist.New(x.Len(), func(i int) string { return search.list[i].match() })
	}
	return func(yield func(*Subscription) bool) {
		for i := range search.index.For(filter) {
			if sub := search.list[i]; x.Get(sub.filter) == sub && !yield(sub) {
				return
			}
		}
	}
}

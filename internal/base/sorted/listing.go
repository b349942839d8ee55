package sorted

import (
	"slices"
	"sync"
	"time"
)

// listingTime is how long a Listing keeps its keys.
const listingTime = time.Minute

// Listing keeps the sorted keys of a list that has no index, while somebody reads that list page by
// page. Otherwise each page would take a pass over the whole list. It has space for the keys of one
// query, so readers who take turns cause such passes.
//
// The keys are never older than the first page of the reader who gets them. So they include each
// item that exists from that page to the last. The zero Listing is empty, and any goroutine may
// call it.
type Listing[Query comparable, Key any] struct {
	mu     sync.Mutex
	kept   *keptKeys[Query, Key]
	expiry *time.Timer
}

type keptKeys[Query comparable, Key any] struct {
	query Query
	after Key   // of the last page
	keys  []Key // nil until they are found
}

// Forget releases the keys of a query. Call it for each first page.
func (l *Listing[Query, Key]) Forget(query Query) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kept != nil && l.kept.query == query {
		l.kept = nil
	}
}

// After returns the keys that follow a key, in order. The caller must not change them. After calls
// find for the keys, in any order and perhaps repeated, unless the last call had the same query
// and an earlier key. So a page that is asked for again and again is up to date each time.
func (l *Listing[Query, Key]) After(query Query, after Key, compare func(a, b Key) int,
	find func() []Key,
) []Key {
	k, keys := l.advance(query, after, compare)
	if keys == nil {
		keys = find()
		slices.SortFunc(keys, compare)
		keys = slices.CompactFunc(keys, func(a, b Key) bool { return compare(a, b) == 0 })
		l.mu.Lock()
		k.keys = keys
		l.mu.Unlock()
	}
	first, found := slices.BinarySearchFunc(keys, after, compare)
	if found {
		first++
	}
	return keys[first:]
}

// advance returns the kept keys if they serve a page. Otherwise it makes an empty place for new
// keys. That place exists before the keys are found, so a Forget in the meantime discards them.
func (l *Listing[Query, Key]) advance(query Query, after Key, compare func(a, b Key) int,
) (*keptKeys[Query, Key], []Key) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.kept; k != nil && k.keys != nil && k.query == query && compare(after, k.after) > 0 {
		k.after = after
		return k, k.keys
	}
	l.kept = &keptKeys[Query, Key]{query: query, after: after}
	if l.expiry != nil {
		l.expiry.Stop()
	}
	l.expiry = time.AfterFunc(listingTime, func() { l.Forget(query) })
	return l.kept, nil
}

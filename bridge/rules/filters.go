package rules

import (
	"maps"
	"slices"
	"sync"
)

// filters has the TopicFilters that the session needs for the rules in force. The engine changes
// them, and the runner takes the changes to the session. Each change of the rules is a revision,
// and the first revision is 1.
type filters struct {
	mu       sync.Mutex
	users    map[string]int  // how often the rules have each filter
	untaken  map[string]bool // true for a filter that the runner must add, false for one to remove
	revision uint64
	outdated chan struct{} // closed at the next revision
}

// update has what brings the session to a revision. Its lists are sorted.
type update struct {
	add, remove []string
	revision    uint64
	outdated    <-chan struct{} // closed when there is a later revision
}

func newFilters() *filters {
	return &filters{
		users: make(map[string]int), untaken: make(map[string]bool), outdated: make(chan struct{}),
	}
}

// change makes the next revision, in which some rules are added and others removed.
func (f *filters) change(added, removed []*rule) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.revision++
	for _, r := range added {
		r.since.Store(f.revision)
		for _, filter := range r.activeFilters() {
			f.users[filter]++
			if f.users[filter] == 1 {
				f.note(filter, true)
			}
		}
	}
	for _, r := range removed {
		r.since.Store(0)
		for _, filter := range r.activeFilters() {
			f.users[filter]--
			if f.users[filter] == 0 {
				delete(f.users, filter)
				f.note(filter, false)
			}
		}
	}
	close(f.outdated)
	f.outdated = make(chan struct{})
}

// note records that a filter has come or gone. If the runner has not taken the opposite change yet,
// the two cancel each other. The caller holds f.mu.
func (f *filters) note(filter string, isNeeded bool) {
	if _, isUntaken := f.untaken[filter]; isUntaken {
		delete(f.untaken, filter)
	} else {
		f.untaken[filter] = isNeeded
	}
}

// takeAll returns the update for a new subscription, which adds all filters.
func (f *filters) takeAll() update {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.untaken = make(map[string]bool)
	all := slices.Sorted(maps.Keys(f.users))
	return update{add: all, revision: f.revision, outdated: f.outdated}
}

// takeChanges returns the update that follows the last one that was taken.
func (f *filters) takeChanges() update {
	f.mu.Lock()
	defer f.mu.Unlock()
	u := update{revision: f.revision, outdated: f.outdated}
	for _, filter := range slices.Sorted(maps.Keys(f.untaken)) {
		if f.untaken[filter] {
			u.add = append(u.add, filter)
		} else {
			u.remove = append(u.remove, filter)
		}
	}
	f.untaken = make(map[string]bool) // a cleared map would keep its size, and so its cost
	return u
}

func (f *filters) isEmpty() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.users) == 0
}

func (f *filters) isLatest(revision uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return revision == f.revision
}

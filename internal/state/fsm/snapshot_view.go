package fsm

import (
	"maps"
	"sync"
)

// view has the large maps of a State as they were at a snapshot. To copy them at once would stop
// the log for a second in a large fleet. So the goroutine that writes the snapshot copies them, a
// few entries at a time. Until then, each change first saves the value that it replaces.
//
// The zero view belongs to no snapshot, and saves nothing.
type view struct {
	placements *mapView[*plainPlacement]
	sessions   *mapView[*Session]          // those that are not packed
	routes     map[string]*mapView[*Route] // by node
	// copyMaps returns when the maps are copied. The caller does not hold the State's lock.
	copyMaps func()
}

// newView returns the view of the present State. The caller holds s.mu.
func (s *State) newView() view {
	v := view{
		placements: viewOf(s.placements.plain), sessions: viewOf(s.unpacked),
		routes: make(map[string]*mapView[*Route], len(s.routes)),
	}
	v.placements.clone = (*plainPlacement).clone
	for node, routes := range s.routes {
		v.routes[node] = viewOf(routes)
	}
	v.copyMaps = sync.OnceFunc(func() {
		v.placements.copy(&s.mu)
		v.sessions.copy(&s.mu)
		for routes := range maps.Values(v.routes) {
			routes.copy(&s.mu)
		}
	})
	return v
}

// mapView is one map of a view. It is guarded by the State's lock until copy has returned, and
// never changes afterwards.
type mapView[V any] struct {
	live    map[string]V // nil after copy
	clone   func(V) V    // copies a value that is changed in place
	copied  []keyed[V]
	changed map[string]bool // the keys that have changed before copy has returned
	saved   []keyed[V]      // the values that these had
}

type keyed[V any] struct {
	key   string
	value V
}

func viewOf[V any](live map[string]V) *mapView[V] {
	return &mapView[V]{live: live, clone: func(v V) V { return v }, changed: make(map[string]bool)}
}

// save is called before a key of the map is set or deleted, or its value changes. m may be nil.
func (m *mapView[V]) save(key string) {
	if m == nil || m.live == nil || m.changed[key] {
		return
	}
	m.changed[key] = true
	if value, ok := m.live[key]; ok {
		m.saved = append(m.saved, keyed[V]{key, m.clone(value)})
	}
}

// copiedTogether is the number of entries that are copied before a change may have the lock.
const copiedTogether = 1024

// copy copies the entries. A map may change during a loop over it, which still meets each key once
// that stays in the map.
func (m *mapView[V]) copy(mu *sync.RWMutex) {
	mu.RLock()
	size := len(m.live)
	mu.RUnlock()
	copied := make([]keyed[V], 0, size+copiedTogether)
	mu.RLock()
	for key, value := range m.live {
		copied = append(copied, keyed[V]{key, m.clone(value)})
		if len(copied)%copiedTogether == 0 {
			mu.RUnlock()
			mu.RLock() // a writer that waits gets the lock in between
		}
	}
	mu.RUnlock()
	mu.Lock()
	defer mu.Unlock()
	m.live = nil
	m.copied = copied
}

// all is an iterator over the entries, after copy.
func (m *mapView[V]) all(yield func(key string, value V) bool) {
	for _, e := range m.copied {
		if !m.changed[e.key] && !yield(e.key, e.value) {
			return
		}
	}
	for _, e := range m.saved {
		if !yield(e.key, e.value) {
			return
		}
	}
}

// forgetView lets go of a view whose snapshot is being written, unless there is a later one.
func (s *State) forgetView(v view) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.view.sessions == v.sessions {
		s.setView(view{})
	}
}

// setView makes changes save their values for v. The caller holds s.mu.
func (s *State) setView(v view) {
	s.view = v
	s.placements.view = v.placements
}

// copyLastView ends the saving for the last snapshot, which may never be written.
func (s *State) copyLastView() {
	s.mu.RLock()
	last := s.view
	s.mu.RUnlock()
	if last.copyMaps != nil {
		last.copyMaps()
	}
}

package table

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Watcher collects the keys that change in one table, for one goroutine. A slow one holds up no
// command.
type Watcher struct {
	state *State
	table string
	wake  chan struct{}

	// The mutex of the State guards the rest.
	keys map[string]struct{} // nil if any record may have changed
	// added counts changes, and handled is the value that it had at the last Take that is done.
	added, handled uint64
}

// Watch returns a Watcher whose first Take says that anything may have changed.
func (s *State) Watch(table string) *Watcher {
	w := &Watcher{state: s, table: table, wake: make(chan struct{}, 1)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watchers == nil {
		s.watchers = make(map[string]map[*Watcher]struct{})
	}
	if s.watchers[table] == nil {
		s.watchers[table] = make(map[*Watcher]struct{})
	}
	s.watchers[table][w] = struct{}{}
	w.add(nil)
	return w
}

// allChanged is called with s.mu held, like add.
func (s *State) allChanged() {
	for w := range s.allWatchers {
		w.keys = nil
		w.add(nil)
	}
}

// allWatchers yields the watchers of all tables. The caller holds s.mu.
func (s *State) allWatchers(yield func(*Watcher) bool) {
	for _, ofTable := range s.watchers {
		for w := range ofTable {
			if !yield(w) {
				return
			}
		}
	}
}

func (w *Watcher) add(changes []Change) {
	if len(w.keys)+len(changes) > MaxChanges {
		w.keys = nil
	}
	if w.keys != nil {
		for _, c := range changes {
			w.keys[c.Key] = struct{}{}
		}
	}
	w.added++
	syncx.Notify(w.wake)
}

// Changed returns a channel that has a value if Take has something to return.
func (w *Watcher) Changed() <-chan struct{} { return w.wake }

// Take returns the keys that have changed since the last call, in order, or nil if any may have.
// The caller calls done when it has acted on them.
func (w *Watcher) Take() (keys []string, done func()) {
	s := w.state
	s.mu.Lock()
	changed, added := w.keys, w.added
	w.keys = make(map[string]struct{})
	select {
	case <-w.wake:
	default:
	}
	s.mu.Unlock()
	return slices.Sorted(maps.Keys(changed)), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		w.handled = added
		s.handled.WakeAll()
	}
}

// Close ends the Watcher.
func (w *Watcher) Close() {
	s := w.state
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watchers[w.table], w)
	if len(s.watchers[w.table]) == 0 {
		delete(s.watchers, w.table)
	}
	s.handled.WakeAll()
}

// AwaitWatchers returns when the watchers of a table have acted on all changes so far.
func (s *State) AwaitWatchers(ctx context.Context, table string) error {
	return s.awaitWatchers(ctx, func(yield func(*Watcher) bool) {
		maps.Keys(s.watchers[table])(yield)
	})
}

// AwaitAllWatchers is AwaitWatchers for all tables.
func (s *State) AwaitAllWatchers(ctx context.Context) error {
	return s.awaitWatchers(ctx, s.allWatchers)
}

// awaitWatchers ranges over watchers with s.mu held.
func (s *State) awaitWatchers(ctx context.Context, watchers iter.Seq[*Watcher]) error {
	type awaited struct {
		*Watcher
		through uint64 // the last change that it must handle
	}
	var list []awaited
	s.mu.RLock()
	for w := range watchers {
		list = append(list, awaited{w, w.added})
	}
	s.mu.RUnlock()
	// Each watcher wakes this goroutine, so a check ends at the first watcher that is behind.
	return s.handled.Until(ctx, &s.mu, func() bool {
		for ; len(list) > 0; list = list[1:] {
			w := list[0]
			if _, open := s.watchers[w.table][w.Watcher]; open && w.handled < w.through {
				return false
			}
		}
		return true
	})
}

package rules

import (
	"slices"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/topics"
)

// set has the rules in force. A change of stored rules changes the set in place. New fixed rules
// make a new set, so that a message and its results meet either the old file or the new one.
type set struct {
	mu    sync.RWMutex // a reader sees all of a change or nothing of it
	rules sorted.Set[*rule]
	index topics.Index[*rule] // of the rules that run
}

// newSet returns the set of the fixed rules, and of the stored ones that have other names.
func newSet(fixed, stored map[string]*rule) *set {
	s := new(set)
	for _, r := range fixed {
		s.add(r)
	}
	for name, r := range stored {
		if fixed[name] == nil {
			s.add(r)
		}
	}
	return s
}

// Key implements sorted.Keyed.
func (r *rule) Key() string { return r.Name }

func (s *set) add(r *rule) {
	s.rules.Put(r)
	for _, f := range r.activeFilters() {
		s.index.AddOwned(f, r)
	}
}

// change removes some rules and adds others, which may have the same names.
func (s *set) change(added, removed []*rule) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range removed {
		s.rules.Delete(r.Name)
		for _, f := range r.activeFilters() {
			s.index.Remove(f, r)
		}
	}
	for _, r := range added {
		s.add(r)
	}
}

// matching returns the rules that would get a message, sorted by name. It overwrites buf.
func (s *set) matching(buf []*rule, topic string) []*rule {
	s.mu.RLock()
	buf = s.index.AppendMatches(buf[:0], topic)
	s.mu.RUnlock()
	slices.SortFunc(buf, func(a, b *rule) int { return strings.Compare(a.Name, b.Name) })
	return slices.Compact(buf)
}

// named returns the rule with a name, or nil.
func (s *set) named(name string) *rule {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.rules.Get(name)
}

// all returns the rules, sorted by name.
func (s *set) all() []*rule {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.rules.Values()
}

func (s *set) count() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.rules.Len()
}

// without returns the rules that other lacks, or has in another version.
func (s *set) without(other *set) []*rule {
	return slices.DeleteFunc(s.all(), func(r *rule) bool { return other.named(r.Name) == r })
}

package rules

import (
	"maps"
	"slices"

	"github.com/shoalmq/shoal/topics"
)

// set has the rules at one time. It never changes.
type set struct {
	rules   []*rule // sorted by name
	filters []string
	index   *topics.Index[int] // into rules, for those that run
	// replaced is closed when there is a newer set.
	replaced chan struct{}
}

// newSet returns the set of the fixed rules, and of the stored ones that have other names.
func newSet(fixed, stored map[string]*rule) *set {
	all := make(map[string]*rule)
	maps.Copy(all, stored)
	maps.Copy(all, fixed)
	s := &set{index: topics.NewIndex[int](), replaced: make(chan struct{})}
	for i, name := range slices.Sorted(maps.Keys(all)) {
		r := all[name]
		s.rules = append(s.rules, r)
		if r.runs() {
			s.filters = append(s.filters, r.Filters...)
			for _, f := range r.Filters {
				s.index.Add(f, i)
			}
		}
	}
	slices.Sort(s.filters)
	s.filters = slices.Compact(s.filters)
	return s
}

// matching returns the indexes of the rules that would get a message, in order. It overwrites buf.
func (s *set) matching(buf []int, topic string) []int {
	buf = s.index.AppendMatches(buf[:0], topic)
	slices.Sort(buf)
	return slices.Compact(buf)
}

// named returns the rule with a name, or nil.
func (s *set) named(name string) *rule {
	if i := slices.IndexFunc(s.rules, func(r *rule) bool { return r.Name == name }); i >= 0 {
		return s.rules[i]
	}
	return nil
}

package rules

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/topics"
)

// set has the rules at one time. It never changes.
type set struct {
	rules   []*rule // sorted by name
	filters []string
	// index leads into rules, for those that run. It is built when a message needs it, because a
	// script that stores many rules replaces the set for each.
	index func() *topics.Index[int]
	// replaced is closed when there is a newer set.
	replaced chan struct{}
}

// newSet returns the set of the fixed rules, and of the stored ones that have other names. stored
// is sorted by name.
func newSet(fixed map[string]*rule, stored []*rule) *set {
	s := &set{replaced: make(chan struct{})}
	s.index = sync.OnceValue(s.newIndex)
	s.rules = slices.DeleteFunc(slices.Clone(stored), func(r *rule) bool {
		return fixed[r.Name] != nil
	})
	s.rules = slices.AppendSeq(s.rules, maps.Values(fixed))
	slices.SortFunc(s.rules, func(a, b *rule) int { return byName(a, b.Name) })
	s.filters = make([]string, 0, len(s.rules))
	for _, r := range s.rules {
		if r.runs() {
			s.filters = append(s.filters, r.Filters...)
		}
	}
	slices.Sort(s.filters)
	s.filters = slices.Compact(s.filters)
	return s
}

func (s *set) newIndex() *topics.Index[int] {
	index := topics.NewIndex[int]()
	for i, r := range s.rules {
		if r.runs() {
			for _, f := range r.Filters {
				index.Add(f, i)
			}
		}
	}
	return index
}

// matching returns the indexes of the rules that would get a message, in order. It overwrites buf.
func (s *set) matching(buf []int, topic string) []int {
	buf = s.index().AppendMatches(buf[:0], topic)
	slices.Sort(buf)
	return slices.Compact(buf)
}

// named returns the rule with a name, or nil.
func (s *set) named(name string) *rule { return findRule(s.rules, name) }

func byName(r *rule, name string) int { return strings.Compare(r.Name, name) }

// findRule is set.named for any rules that are sorted by name.
func findRule(rules []*rule, name string) *rule {
	if i, found := slices.BinarySearchFunc(rules, name, byName); found {
		return rules[i]
	}
	return nil
}

package topics_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/shoalmq/shoal/topics"
)

func TestNamesFrom(t *testing.T) {
	var x topics.Names[int]
	for i := range 300 {
		x.Set(fmt.Sprintf("%c/%d/%d", "$a!"[i%3], i%7, i), i)
	}
	var all []string
	for name := range x.All {
		all = append(all, name)
	}
	for _, filter := range []string{"", "#", "a/#", "+/3/+", "a/1/1", "$/+/#"} {
		for i, first := range all {
			var got []string
			add := func(name string, _ int) bool { got = append(got, name); return true }
			if filter == "" {
				x.From(first, add)
			} else {
				x.MatchFrom(filter, first, add)
			}
			want := slices.DeleteFunc(slices.Clone(all[i:]), func(name string) bool {
				return filter != "" && !topics.Match(filter, name)
			})
			if !slices.Equal(got, want) {
				t.Fatalf("%q from %q: got %q, want %q", filter, first, got, want)
			}
		}
	}
}

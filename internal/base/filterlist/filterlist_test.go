package filterlist

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/topics"
)

func randomTopic(r *rand.Rand, levels ...string) string {
	var topic []string
	for len(topic) < 4 && (len(topic) == 0 || r.IntN(4) > 0) && !slices.Contains(topic, "#") {
		topic = append(topic, levels[r.IntN(len(levels))])
	}
	return strings.Join(topic, "/")
}

func TestForFindsWhatAScanFinds(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		filters := make([]string, r.IntN(100))
		for i := range filters {
			filters[i] = randomTopic(r, "a", "b", "$c", "", "+", "#")
		}
		list := New(len(filters), func(i int) string { return filters[i] })
		for range 50 {
			topic := randomTopic(r, "a", "b", "$c", "d", "a", "b", "+")
			applies := func(filter string) bool { return filter == "" || topics.Overlap(filter, topic) }
			var want, got []string
			for _, filter := range filters {
				if applies(filter) {
					want = append(want, filter)
				}
			}
			for i := range list.For(topic) {
				if applies(filters[i]) {
					got = append(got, filters[i])
				} else {
					require.True(t, len(filters) <= longestScanned || topics.HasWildcard(topic))
				}
			}
			require.Equal(t, want, got, topic)
		}
	}
}

func TestEqualListsShareTheirIndex(t *testing.T) {
	list := func(filter string) *index { return indexOf(slices.Repeat([]string{filter}, 50)) }
	first := list("a/+")
	require.Same(t, first, list("a/+"))
	require.NotSame(t, first, list("b/+"))
}

func TestForFindsTheOverlappingFiltersOfALongList(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 50 {
		filters := make([]string, 300+r.IntN(100))
		for i := range filters {
			filters[i] = randomTopic(r, "a", "b", "$c", "", "!", "d", "e", "f", "g", "h", "i", "+")
			if i%8 == 0 {
				filters[i] += "/" + randomTopic(r, "a", "b", "", "#", "#")
			}
		}
		filters[r.IntN(len(filters))] = []string{"", "#", "/#", "+/#"}[r.IntN(4)]
		list := New(len(filters), func(i int) string { return filters[i] })
		for range 200 {
			topic := randomTopic(r, "a", "b", "$c", "", "!", "x", "+", "#")
			isApart := func(i int) bool { return filters[i] != "" && !topics.Overlap(filters[i], topic) }
			want := make([]int, len(filters))
			for i := range want {
				want[i] = i
			}
			got := slices.Collect(list.For(topic))
			require.Equal(t, slices.DeleteFunc(want, isApart), slices.DeleteFunc(got, isApart), topic)
		}
	}
}

func TestForLeavesOutTheOtherFiltersOfALongList(t *testing.T) {
	formats := []string{"site/%d/#", "site/%d/value", "plant/+/dev%d/#", "+/%d/state"}
	list := New(4000, func(i int) string { return fmt.Sprintf(formats[i%4], i/4) })
	for filter, want := range map[string][]int{
		"site/17/#":           {68, 69, 71},
		"site/17/+/unit":      {68},
		"plant/+/dev17/state": {70},
		"+/17/value":          {68, 69},
		"other/+":             nil,
	} {
		require.Len(t, slices.Collect(list.For(filter)), len(want), filter)
		require.Equal(t, want, slices.Collect(list.For(filter)), filter)
	}
}

func TestSelectionFindsWhatAScanFinds(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 100 {
		filters := make([]string, 1+r.IntN(400))
		for i := range filters {
			filters[i] = randomTopic(r, "a", "b", "x", "$c", "a", "b", "x", "+")
			if r.IntN(8) == 0 {
				filters[i] += "/#"
			}
		}
		s := NewSelection(filters)
		for range 50 {
			asked := randomTopic(r, "a", "b", "x", "$c", "+", "#")
			want := slices.ContainsFunc(filters, func(f string) bool { return topics.Covers(f, asked) })
			require.Equal(t, want, s.has(asked), "%q in %q", asked, filters)
			require.Equal(t, want, s.has("$share/group/"+asked))
		}
	}
}

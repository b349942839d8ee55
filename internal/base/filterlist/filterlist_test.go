package filterlist

import (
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

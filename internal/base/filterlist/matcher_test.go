package filterlist

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/topics"
)

func TestMatcherFindsWhatAScanFinds(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 200 {
		filters := make([]string, r.IntN(100))
		for i := range filters {
			filters[i] = randomTopic(r, "a", "b", "$c", "+", "#")
		}
		name := randomTopic(r, "a", "b", "$c", "d")
		var want []int
		for i, filter := range filters {
			if topics.Match(filter, name) {
				want = append(want, i)
			}
		}
		m := NewMatcher(filters)
		require.Equal(t, want, slices.Collect(m.Matching(name)))
		require.Equal(t, want != nil, m.Matches(name))
	}
}

func TestMatcherOfAShortListAllocatesNothing(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	m := NewMatcher([]string{"a/+", "b/#"})
	require.Zero(t, alone.AllocsPerRun(t, 10, func() { m.Matches("b/c") }))
}

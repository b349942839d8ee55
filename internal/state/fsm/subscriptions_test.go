package fsm

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestSubscriptionsAreLikeAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var subs Subscriptions
		want := map[string][]byte{}
		for range rapid.IntRange(1, 12).Draw(t, "changes") {
			clone := subs.clone()
			cloned := maps.Clone(want)
			filter := rapid.StringMatching(`[a-c]`).Draw(t, "filter")
			if rapid.Bool().Draw(t, "deletes") {
				subs.delete(filter)
				delete(want, filter)
			} else {
				want[filter] = []byte(rapid.StringMatching(`[a-d]{1,2}`).Draw(t, "encoded"))
				subs.put(filter, want[filter])
			}
			require.Equal(t, want, maps.Collect(subs.All()))
			require.Equal(t, slices.Sorted(maps.Keys(want)), slices.Collect(subs.Filters()))
			require.Equal(t, len(want), subs.Len())
			require.Equal(t, cloned, maps.Collect(clone.All()))
		}
	})
}

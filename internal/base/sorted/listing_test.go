package sorted

import (
	"cmp"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestListingFindsItsKeysOnceForEachReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Listing[string, int]
		present := []int{7, 1, 3, 5, 3}
		during := func() {}
		after := func(query string, key int) []int {
			return l.After(query, key, cmp.Compare, func() []int {
				defer during()
				return slices.Clone(present)
			})
		}
		grow := func() { present = append(present, slices.Max(present)+1) }
		require.Equal(t, []int{3, 5, 7}, after("a", 1))
		grow()
		l.Forget("b")
		require.Equal(t, []int{5, 7}, after("a", 3), "the reader goes on")
		require.Equal(t, []int{5, 7, 8}, after("a", 3), "the same page again")
		grow()
		require.Equal(t, []int{7, 8, 9}, after("b", 5), "another query")
		grow()
		l.Forget("b")
		during = func() { l.Forget("b") }
		require.Equal(t, []int{8, 9, 10}, after("b", 7), "another reader has begun")
		grow()
		during = func() {}
		require.Equal(t, []int{9, 10, 11}, after("b", 8), "another reader began during the search")
		grow()
		time.Sleep(listingTime + time.Second)
		require.Equal(t, []int{10, 11, 12}, after("b", 9), "the keys have expired")
	})
}

package inproc

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/testkit/growth"
)

// A node that stands by asks this several times a second, with the filters of all message rules.
func TestGrowthOfHasRoutedFilters(t *testing.T) {
	const id = "$shoal/bridge/many"
	growth.Linear(t, 100, func(n int) func() {
		state := fsm.New(nil)
		state.Enter("a", fsm.Member{Since: 1})
		state.Facts().Placements[id] = &fsm.Placement{Node: "a", Owner: "a"}
		var filters []string
		for i := range n {
			filters = append(filters, fmt.Sprintf("site/%d/+", i))
			state.StoreForTest(id).SetSubscription(filters[i], []byte("options"))
			state.SetRoute("a", filters[i], fsm.Members{All: 1})
		}
		require.False(t, hasRoutedFilters(state, id, []string{"site/other"}))
		return func() { require.True(t, hasRoutedFilters(state, id, filters)) }
	})
}

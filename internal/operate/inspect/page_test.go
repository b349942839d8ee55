package inspect

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
)

// A node examines a limited number of entries for one request, and a page continues after it.
func TestSearchInALongList(t *testing.T) {
	b := engine.New(engine.Config{})
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	filters := make([]string, 3*maxExamined)
	for i := range filters {
		filters[i] = fmt.Sprintf("t/%05d", i)
	}
	_, err := b.Subscribe(t.Context(), filters, engine.SubscribeOptions{})
	require.NoError(t, err)
	in := New(b)
	own, err := in.filters.ask(t.Context(), "",
		partRequest[FilterQuery]{Query: FilterQuery{Search: "x"}})
	require.NoError(t, err)
	require.True(t, own.More)
	require.Equal(t, filters[maxExamined-1], own.Last)

	var found []string
	for p := (Paging{Limit: 2}); ; {
		page, err := in.Filters(t.Context(), FilterQuery{Search: "4321"}, p)
		require.NoError(t, err)
		for _, f := range page.Items {
			found = append(found, f.TopicFilter)
		}
		p.Cursor = page.Next
		if p.Cursor == "" {
			break
		}
	}
	require.Equal(t, []string{"t/04321", "t/14321", "t/24321"}, found)
}

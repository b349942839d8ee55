package behaviour_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

func TestClientsSortedByQueueAndDrops(t *testing.T) {
	everywhere(t, withRules(queueOf(12)), func(t *testing.T, w *operated) {
		var want []string
		for i := range 15 { // the last two lose messages
			id := fmt.Sprintf("c%02d", i)
			w.absent(i%3, id, id)
			w.publish(0, id, make([]string, i)...)
			want = append([]string{id}, want...)
		}
		want[0], want[2] = want[2], want[0] // equals are sorted by ClientID
		for _, limit := range []int{1, 4, 100} {
			list := paged(t, limit, func(p shoal.Paging) (shoal.Page[shoal.Client], error) {
				return w.node(1).ClientsPage(t.Context(), shoal.ClientQuery{Sort: "queued"}, p)
			})
			require.Equal(t, want, project(list, func(c shoal.Client) string { return c.ClientID }))
		}
		require.Equal(t, []string{"c09", "c08"},
			w.ids(0, shoal.ClientQuery{Sort: "queued", Prefix: "c0", MinQueued: 8}))

		w.connect(0, "c14", cleanStart) // another node remembers its drops
		list := collect(t, w.node(1).Clients(t.Context(), shoal.ClientQuery{Sort: "dropped"}))
		require.Equal(t, []any{"c14", w.client(1, "c14").Dropped, "c13", uint64(1)},
			[]any{list[0].ClientID, list[0].Dropped, list[1].ClientID, list[1].Dropped})
		_, err := w.node(0).ClientsPage(t.Context(), shoal.ClientQuery{Sort: "age"}, shoal.Paging{})
		require.ErrorIs(t, err, shoal.ErrInvalidArgument)
	})
}

// The nodes keep the order between the pages, but not the clients, and not for the next reader.
func TestSortedClientsChangeBetweenPages(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		for i, id := range []string{"a", "b", "c", "d", "e"} {
			w.absent(i%3, id, id)
		}
		query := shoal.ClientQuery{Sort: "queued"}
		var cursor string
		next := func(limit int) []string {
			p := shoal.Paging{Cursor: cursor, Limit: limit}
			page, err := w.node(1).ClientsPage(t.Context(), query, p)
			require.NoError(t, err)
			cursor = page.Next
			return project(page.Items, func(c shoal.Client) string {
				return fmt.Sprint(c.ClientID, c.Queued)
			})
		}
		require.Equal(t, []string{"a0", "b0"}, append(next(1), next(1)...))
		require.NoError(t, w.node(0).DeleteSession(t.Context(), "c"))
		w.publish(0, "e", "x")
		require.Equal(t, []string{"d0"}, next(1))
		require.Equal(t, []string{"e1"}, next(5))

		w.absent(0, "f", "f")
		require.Equal(t, []string{"e1", "a0", "b0", "d0"}, next(4))
		require.Equal(t, []string{"f0"}, next(4))
	})
}

func TestClientsSortedByTheirPresentRate(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		earlier, now := w.connect(1, "earlier"), w.connect(2, "now")
		for range 100 {
			earlier.Publish(1, "t", "")
		}
		time.Sleep(time.Second)
		var wg sync.WaitGroup
		wg.Go(func() {
			time.Sleep(300 * time.Millisecond)
			for range 5 {
				now.Publish(1, "t", "")
			}
		})
		list := collect(t, w.node(0).Clients(t.Context(), shoal.ClientQuery{Sort: "rate"}))
		wg.Wait()
		require.Equal(t, []any{"now", 5.0, "earlier", 0.0},
			[]any{list[0].ClientID, list[0].MessageRate, list[1].ClientID, list[1].MessageRate})
	})
}

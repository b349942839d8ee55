package inspect

import (
	"context"

	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// HistoriesPage implements inventory.Source.
func (in *Inspector) HistoriesPage(ctx context.Context, prefix, cursor string, limit int,
) (page inventory.HistoriesPage, _ error) {
	q := sessionQuery{ClientQuery: ClientQuery{Prefix: prefix}}
	sessions, err := in.clients.page(ctx, q, "", Paging{cursor, limit})
	page.Next, page.Unanswered = sessions.Next, sessions.Unanswered
	for i := range sessions.Items {
		s := &sessions.Items[i]
		page.Items = append(page.Items, inventory.History{
			ClientID: s.ClientID, Node: s.Node, Messages: s.Queued, Bytes: s.QueuedBytes,
		})
	}
	return page, err
}

// Histories implements inventory.Source.
func (in *Inspector) Histories(ctx context.Context, prefix string,
) (all []inventory.History, _ error) {
	for cursor := ""; ; {
		page, err := in.HistoriesPage(ctx, prefix, cursor, MaxLimit)
		if err != nil {
			return nil, err
		}
		if len(page.Unanswered) > 0 {
			return nil, &UnansweredError{page.Unanswered[:1]}
		}
		all = append(all, page.Items...)
		if page.Next == "" {
			return all, nil
		}
		cursor = page.Next
	}
}

package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/topics"
)

func (h *Handler) topicMetricRoutes() {
	handle(h, reads("/topic-metrics", "List the chosen topic filters, with their messages and bytes"),
		h.topicMetrics)
	handle(h, changes("POST", "/topic-metrics", "count topics",
		"Count the messages of a topic filter on all nodes"), h.addTopicMetric)
	handle(h, changes("DELETE", "/topic-metrics", "stop counting topics",
		"Stop counting the messages of a topic filter"), h.removeTopicMetric)
}

func (h *Handler) topicMetrics(ctx context.Context, _ *call, _ nothing,
) (api.Page[api.TopicMetric], error) {
	nodes, page, err := inventories[api.TopicMetric](ctx, h)
	for _, n := range nodes {
		for _, t := range n.Topics {
			i, found := slices.BinarySearchFunc(page.Items, t.Filter,
				func(m api.TopicMetric, f string) int { return strings.Compare(m.Filter, f) })
			if !found {
				page.Items = slices.Insert(page.Items, i, api.TopicMetric{Filter: t.Filter})
			}
			m := &page.Items[i]
			m.Messages, m.Bytes = m.Messages+t.Messages, m.Bytes+t.Bytes
			m.Nodes = append(m.Nodes,
				api.TopicCount{Node: n.Name, Time: n.Time, Messages: t.Messages, Bytes: t.Bytes})
		}
	}
	return page, err
}

// maxCountedFilter is the most bytes of a chosen filter, which is a label of the metrics.
const maxCountedFilter = 1024

func (h *Handler) addTopicMetric(ctx context.Context, _ *call, in api.FilterRef) (nothing, error) {
	switch err := topics.ValidateFilter(in.Filter); {
	case err != nil:
		return nothing{}, badRequestf("filter: %v", err)
	case len(in.Filter) > maxCountedFilter:
		return nothing{}, badRequestf("filter: it may have at most %d bytes", maxCountedFilter)
	case strings.HasPrefix(in.Filter, "$share/"):
		return nothing{}, badRequestf("filter: messages are counted by topic; leave out $share/NAME/")
	}
	return nothing{}, h.changeCounted(ctx, func(filters []string) ([]string, error) {
		switch {
		case slices.Contains(filters, in.Filter):
			return filters, nil
		case len(filters) >= inventory.MaxCounted:
			return nil, failf(http.StatusUnprocessableEntity,
				"at most %d filters are counted; remove one first", inventory.MaxCounted)
		}
		return append(filters, in.Filter), nil
	})
}

func (h *Handler) removeTopicMetric(ctx context.Context, _ *call, in api.FilterRef,
) (nothing, error) {
	return nothing{}, h.changeCounted(ctx, func(filters []string) ([]string, error) {
		i := slices.Index(filters, in.Filter)
		if i < 0 {
			return nil, failf(http.StatusNotFound, "this filter is not counted")
		}
		return slices.Delete(filters, i, i+1), nil
	})
}

// changeCounted changes the chosen filters. It tries again if somebody else has just done so.
func (h *Handler) changeCounted(ctx context.Context, change func([]string) ([]string, error),
) error {
	table := h.cfg.Broker.Table(inventory.CountedTable)
	for {
		r, err := table.Get(ctx, inventory.CountedKey)
		if err != nil {
			return err
		}
		filters, err := change(inventory.DecodeCounted(r.Value))
		if err != nil {
			return err
		}
		r.Key, r.Value = inventory.CountedKey, inventory.EncodeCounted(filters)
		if _, err := table.Put(ctx, r); !errors.Is(err, shoal.ErrConflict) {
			return err
		}
	}
}

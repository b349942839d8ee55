package shoalctl

import (
	"context"
	"net/http"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) topicMetrics() *cobra.Command {
	change := func(use, short, method, done string) *cobra.Command {
		return c.command(use, short, func(ctx context.Context, args []string) error {
			return c.act(ctx, method, "/topic-metrics", api.FilterRef{Filter: args[0]}, done,
				word(args[0]))
		})
	}
	return c.withList("topic-metrics", "Count the messages and bytes of chosen topic filters",
		c.listTopicMetrics,
		change("add FILTER", "Count the messages of a filter on all nodes", http.MethodPost,
			"The messages of %s are counted."),
		change("remove FILTER", "Stop counting the messages of a filter", http.MethodDelete,
			"The messages of %s are no longer counted."))
}

func (c *ctl) listTopicMetrics(name string) *cobra.Command {
	return c.command(name, "List the chosen filters, with the sums of all nodes",
		func(ctx context.Context, _ []string) error {
			return listing[api.TopicMetric]{
				"/topic-metrics", nil, new(api.Paging), "chosen filters", "FILTER MESSAGES BYTES",
				func(m api.TopicMetric) []any {
					return []any{word(m.Filter), m.Messages, size(m.Bytes)}
				},
			}.write(ctx, c)
		})
}

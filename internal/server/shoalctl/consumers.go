package shoalctl

import (
	"context"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) consumers() *cobra.Command {
	cmd := c.withList("consumers",
		"List what waits for bridges, message rules and subscriptions, and delete unused ones",
		c.listConsumers, c.deleteConsumer())
	cmd.Example = `  shoalctl consumers
  shoalctl consumers delete db
  shoalctl consumers delete subscription/readings`
	return cmd
}

func (c *ctl) listConsumers(name string) *cobra.Command {
	return c.command(name, "List what waits for the bridges, message rules and subscriptions",
		func(ctx context.Context, _ []string) error {
			return listing[api.Consumer]{
				"/consumers", nil, new(api.Paging), "consumers", "CONSUMER STATE QUEUED SIZE DEAD-LETTERS",
				func(k api.Consumer) []any {
					state := "used"
					if k.Unused {
						state = "UNUSED"
					}
					return []any{word(k.Name), state, k.Queued, size(k.QueuedBytes), k.DeadLetters}
				},
			}.write(ctx, c)
		})
}

func (c *ctl) deleteConsumer() *cobra.Command {
	cmd := c.command("delete CONSUMER", "Delete what a removed bridge or subscription has left",
		func(ctx context.Context, args []string) error {
			name := args[0]
			page, err := get[api.Page[api.Consumer]](ctx, c, "/consumers", nil)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(page.Items, func(k api.Consumer) bool { return k.Name == name })
			switch {
			case i < 0:
				return exitf(statusNotFound, "there is no consumer %s; \"shoalctl consumers\" lists them",
					word(name))
			case !page.Items[i].Unused:
				return exitf(statusUsage, "%s is in use; remove it from all nodes first", word(name))
			}
			err = c.confirm(ctx, "delete %s, with %s and %s", word(name),
				counted(page.Items[i].Queued, "message"), counted(page.Items[i].DeadLetters, "dead letter"))
			if err != nil {
				return err
			}
			return c.act(ctx, http.MethodDelete, "/consumers", api.ConsumerRef{Name: name}, "Deleted %s.",
				word(name))
		})
	cmd.Aliases = []string{"rm"}
	return cmd
}

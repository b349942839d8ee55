package shoalctl

import (
	"context"
	"net/http"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) delayed() *cobra.Command {
	cmd := c.withList("delayed", "List and cancel delayed messages", c.listDelayed, c.cancelDelayed())
	cmd.Example = `  shoalctl delayed --payloads
  shoalctl delayed cancel 0000000000000001K7QWM2XA`
	return cmd
}

func (c *ctl) listDelayed(name string) *cobra.Command {
	var q api.DelayedQuery
	cmd := c.command(name, "List the delayed messages, the next one first",
		func(ctx context.Context, _ []string) error {
			l := listing[api.DelayedMessage]{
				"/delayed", &q, &q.Paging, "delayed messages", "ID DUE TOPIC QOS SIZE PUBLISHER KEY",
				func(m api.DelayedMessage) []any {
					return []any{
						word(m.ID), moment(m.Due), word(m.Topic), m.QoS, size(m.Size),
						word(m.Publisher), word(m.Key),
					}
				},
			}
			if q.Payloads {
				l = withPayload(l, func(m api.DelayedMessage) api.Payload { return m.Payload })
			}
			return l.write(ctx, c)
		})
	cmd.Flags().BoolVar(&q.Payloads, "payloads", false, "show payloads")
	limitFlag(cmd, &q.Paging)
	return cmd
}

func (c *ctl) cancelDelayed() *cobra.Command {
	cmd := c.command("cancel ID", "Cancel a delayed message",
		func(ctx context.Context, args []string) error {
			if err := c.confirm(ctx, "cancel the delayed message %s", word(args[0])); err != nil {
				return err
			}
			return c.act(ctx, http.MethodDelete, "/delayed", api.DelayedRef{ID: args[0]},
				"Cancelled the delayed message %s.", word(args[0]))
		})
	cmd.Aliases = []string{"delete", "rm"}
	return cmd
}

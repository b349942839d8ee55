package shoalctl

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) streams() *cobra.Command {
	cmd := c.withList("streams", "List and read the streams", c.listStreams, c.readStream(),
		c.getFromStream(), c.deleteStream())
	cmd.Example = `  shoalctl streams read readings devices/7/temperature --last 10
  shoalctl streams read readings --since 1h --json`
	return cmd
}

func (c *ctl) listStreams(name string) *cobra.Command {
	var q api.Paging
	cmd := c.command(name, "List the streams, once for each tenant that has a history",
		func(ctx context.Context, _ []string) error {
			return listing[api.Stream]{
				"/streams", &q, &q, "streams", "NAME TENANT SIZE MAX-BYTES OLDEST MAX-AGE NODE FILTERS",
				streamRow,
			}.write(ctx, c)
		})
	limitFlag(cmd, &q)
	return cmd
}

func streamRow(s api.Stream) []any {
	var most, maxAge, filters any = "-", "-", "(not in the settings)"
	if !s.Removed {
		most = size(s.MaxBytes)
		filters = word(strings.Join(s.Filters, ","))
	}
	if s.MaxAge > 0 {
		maxAge = time.Duration(s.MaxAge * float64(time.Second))
	}
	return []any{
		word(s.Name), word(s.Tenant), size(s.Bytes), most, moment(s.Oldest), maxAge, word(s.Node),
		filters,
	}
}

func (c *ctl) readStream() *cobra.Command {
	q := api.StreamQuery{Payloads: true}
	cmd := c.command("read STREAM [FILTER]", "Show the messages of a stream, the oldest first",
		func(ctx context.Context, args []string) error {
			q.Stream = args[0]
			q.Filter = args[1]
			l := listing[api.StreamMessage]{
				"/streams/messages", &q, &q.Paging, "messages", "POSITION TIME CREATED TOPIC SIZE",
				func(m api.StreamMessage) []any {
					return []any{
						m.Position, moment(m.Time), moment(m.Created), c.own(m.Topic), size(m.Size),
					}
				},
			}
			payload := func(m api.StreamMessage) api.Payload { return m.Payload }
			return withPayload(l, payload).write(ctx, c)
		})
	cmd.Flags().IntVar(&q.Last, "last", 0, "start with this `number` of messages before the end")
	cmd.Flags().StringVar(&q.Since, "since", "", "start at a `time`, such as 1h or 2030-01-31T12:00:00Z")
	cmd.Flags().Int64Var(&q.From, "from", 0, "start at a `position`")
	limitFlag(cmd, &q.Paging)
	return c.inTenant(cmd)
}

func (c *ctl) getFromStream() *cobra.Command {
	cmd := c.command("get STREAM POSITION", "Write the payload of one message of a stream",
		func(ctx context.Context, args []string) error {
			position, err := strconv.ParseUint(args[1], 10, 63)
			if err != nil {
				return exitf(statusUsage, "POSITION is %s; give a number from shoalctl streams read",
					word(args[1]))
			}
			q := api.StreamQuery{Stream: args[0], From: int64(position), Payloads: true, Limit: 1}
			if c.tenant != "" {
				q.Filter = shoal.TenantPrefix(c.tenant) + "#"
			}
			page, err := get[api.Page[api.StreamMessage]](ctx, c, "/streams/messages", q)
			if err != nil {
				return err
			}
			if len(page.Items) == 0 || page.Items[0].Position != position {
				return exitf(statusNotFound, "the stream %s has no message at the position %d",
					word(args[0]), position)
			}
			return c.writePayload(page.Items[0], &page.Items[0].Message)
		})
	return c.inTenant(cmd)
}

func (c *ctl) deleteStream() *cobra.Command {
	cmd := c.command("delete STREAM", "Delete a stream that was removed from the settings",
		func(ctx context.Context, args []string) error {
			err := c.confirm(ctx, "delete all messages of the stream %s, of all tenants", word(args[0]))
			if err != nil {
				return err
			}
			return c.act(ctx, http.MethodDelete, "/streams", api.StreamRef{Name: args[0]},
				"Deleted the stream %s.", word(args[0]))
		})
	cmd.Aliases = []string{"rm"}
	return cmd
}

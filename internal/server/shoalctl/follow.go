package shoalctl

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

const clock = "15:04:05.000"

// follow writes the items of a stream, each on a line, until the stream ends or has had most items.
// Ctrl-C is the usual way to end it, and no error.
func follow[T any](ctx context.Context, c *ctl, path string, in any, most int, started string,
	text func(*T) string,
) error {
	err := c.download(ctx, path, in, func(body io.Reader) (err error) {
		d := json.NewDecoder(body)
		n := 0
		var skipped uint64
		var noted time.Time
		for err == nil && (most == 0 || n < most) {
			var line api.Line[T]
			if err := d.Decode(&line); err != nil {
				return c.conn.lost(ctx, err)
			}
			if line.Skipped > skipped && (time.Since(noted) > time.Second || line.Item == nil) {
				c.note("%d messages were left out so far, because they come faster than they are read.",
					line.Skipped)
				skipped = line.Skipped
				noted = time.Now()
			}
			switch {
			case line.Kind == api.LineStarted:
				c.note("%s; Ctrl-C ends it.", started)
			case line.Kind == api.LineEnded:
				c.note("Ended after %s.", counted(n, "line"))
				return nil
			case line.Item != nil && c.json:
				n++
				err = json.NewEncoder(c.out).Encode(line.Item)
			case line.Item != nil:
				n++
				_, err = fmt.Fprintln(c.out, text(line.Item))
			}
		}
		return err
	})
	if ctx.Err() != nil {
		return nil //nolint:nilerr // Ctrl-C
	}
	return err
}

func (c *ctl) trace() *cobra.Command {
	var r api.TraceRequest
	var duration time.Duration
	cmd := c.command("trace", "Follow a client, an address or a topic filter on all nodes",
		func(ctx context.Context, _ []string) (err error) {
			r.Seconds, err = seconds("--for", duration)
			if err != nil {
				return err
			}
			return follow(ctx, c, "/trace", r, 0, "Tracing for "+duration.String(), eventLine)
		})
	cmd.Example = `  shoalctl trace --client display-3
  shoalctl trace --filter 'plant/7/#' --for 5m --payload-bytes 100`
	f := cmd.Flags()
	f.StringVar(&r.ClientID, "client", "", "a `ClientID`: its connections, and messages from and for it")
	f.StringVar(&r.Address, "address", "", "an IP `address` or a network, also of refused clients")
	f.StringVar(&r.Filter, "filter", "", "a topic `filter`: the messages that match it")
	f.DurationVar(&duration, "for", time.Minute, "how long, at most 1h")
	f.IntVar(&r.MaxEvents, "max-events", 10_000, "end after this `number` of events")
	f.IntVar(&r.PayloadBytes, "payload-bytes", 0, "show this `number` of bytes of each payload")
	cmd.MarkFlagsOneRequired("client", "address", "filter")
	completeFlag(cmd, "client", c.complete("CLIENT"))
	c.inTenant(cmd)
	cmd.MarkFlagsMutuallyExclusive("tenant", "address")
	return cmd
}

func eventLine(e *api.Event) string {
	line := e.Time.Local().Format(clock)
	if e.Node != "" {
		line += "  " + word(e.Node)
	}
	line += fmt.Sprintf("  %-12s  %s", e.Kind, sentence(e.Text))
	if payload := preview(e.Payload, math.MaxInt); payload != "" {
		line += "  | " + payload
	}
	return line
}

func (c *ctl) watch() *cobra.Command {
	var duration time.Duration
	var most uint16
	cmd := c.command("watch FILTER", "Subscribe to a topic filter, and write the messages",
		func(ctx context.Context, args []string) error {
			n, err := seconds("--for", duration)
			if err != nil {
				return err
			}
			return follow(ctx, c, "/watch", api.WatchRequest{Filter: args[0], Seconds: n}, int(most),
				"Watching "+word(args[0]), func(m *api.Message) string {
					return fmt.Sprintf("%s  %s  %s", time.Now().Format(clock), c.own(m.Topic),
						preview(m.Payload, math.MaxInt))
				})
		})
	cmd.Flags().DurationVar(&duration, "for", time.Hour, "how long, at most 1h")
	cmd.Flags().Uint16VarP(&most, "count", "n", 0, "end after this `number` of messages")
	return c.inTenant(cmd)
}

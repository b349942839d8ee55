package shoalctl

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) deadLetters() *cobra.Command {
	cmd := c.countDeadLetters("dead-letters [BRIDGE]")
	cmd.Short = "Count, show, resend and discard what bridges and message rules could not deliver"
	cmd.Long = cmd.Short + ".\n\n" + aboutDeadLetters
	cmd.AddCommand(c.countDeadLetters("count [BRIDGE]"), c.listDeadLetters(), c.showDeadLetter(),
		c.resendDeadLetters(), c.discardDeadLetters())
	cmd.Example = `  shoalctl dead-letters
  shoalctl dead-letters list db --payloads -n 10
  shoalctl dead-letters show db 17
  shoalctl dead-letters resend db --all
  shoalctl dead-letters discard db 17,18
  shoalctl dead-letters discard shoal.rules --rule too-hot
  shoalctl dead-letters resend subscription/readings --all`
	return cmd
}

func selectionFlags(cmd *cobra.Command, s *api.DeadLetterSelection) {
	cmd.Flags().StringVar(&s.Reason, "reason", "", "only those with this `reason`, as it is counted")
	cmd.Flags().StringVar(&s.Rule, "rule", "", "only those of this `rule`")
	completeFlag(cmd, "reason", cobra.NoFileCompletions)
	completeFlag(cmd, "rule", cobra.NoFileCompletions)
}

func (c *ctl) countDeadLetters(use string) *cobra.Command {
	return c.command(use, "Count the dead letters by reason; message rules are the bridge shoal.rules",
		func(ctx context.Context, args []string) error {
			names := args
			var missing []api.Unanswered
			if args[0] == "" {
				page, err := get[api.Page[api.Bridge]](ctx, c, "/bridges", nil)
				if err != nil {
					return err
				}
				names = bridgeNames(page.Items)
				missing = page.Unanswered
			}
			all := []api.DeadLetterCounts{}
			for _, name := range names {
				counts, err := get[api.DeadLetterCounts](ctx, c, "/dead-letters/count",
					api.DeadLetterSelection{Bridge: name})
				if err != nil {
					return err
				}
				all = append(all, counts)
			}
			err := c.writeDeadLetterCounts(all)
			if err == nil && len(missing) > 0 {
				return exitf(statusAttention, "bridges may be missing, because node %s did not answer",
					word(missing[0].Node))
			}
			return err
		})
}

// bridgeNames returns each name in a sorted list of bridges once.
func bridgeNames(bridges []api.Bridge) (names []string) {
	for i := range bridges {
		names = append(names, bridges[i].Name)
	}
	return slices.Compact(names)
}

func (c *ctl) writeDeadLetterCounts(all []api.DeadLetterCounts) error {
	if c.json {
		return c.writeJSON(all)
	}
	for _, counts := range all {
		if counts.Dropped > 0 {
			c.note("The bridge %s has dropped %d at the limit of their size or age.",
				word(counts.Bridge), counts.Dropped)
		}
	}
	if !slices.ContainsFunc(all, func(n api.DeadLetterCounts) bool { return n.Count > 0 }) {
		c.note("No dead letters found.")
		return nil
	}
	t := c.table("BRIDGE RULE COUNT FIRST LAST REASON")
	for _, counts := range all {
		for _, r := range counts.Reasons {
			// The reason stays whole, so that it can be given to --reason.
			t.row(word(counts.Bridge), word(r.Rule), r.Count, moment(r.First), moment(r.Last),
				escaped(cmp.Or(r.Reason, "(other reasons)")))
		}
	}
	return t.flush()
}

func (c *ctl) listDeadLetters() *cobra.Command {
	var q api.DeadLetterQuery
	cmd := c.command("list BRIDGE", "List the dead letters of a bridge, the oldest first",
		func(ctx context.Context, args []string) error {
			q.Bridge = args[0]
			heading := "ID ARRIVED TOPIC SIZE RULE REASON"
			if q.Payloads {
				heading = "ID ARRIVED TOPIC SIZE RULE PAYLOAD REASON"
			}
			return listing[api.DeadLetter]{
				"/dead-letters", &q, &q.Paging, "dead letters", heading,
				func(l api.DeadLetter) []any {
					cells := []any{
						l.ID, moment(l.ArrivedAt), word(l.Topic), size(l.Size), word(l.Rule),
					}
					if q.Payloads {
						cells = append(cells, cmp.Or(preview(l.Payload, 60), "-"))
					}
					return append(cells, sentence(l.Reason))
				},
			}.write(ctx, c)
		})
	cmd.Aliases = []string{"ls"}
	cmd.Flags().BoolVar(&q.Payloads, "payloads", false, "show payloads")
	selectionFlags(cmd, &q.DeadLetterSelection)
	limitFlag(cmd, &q.Paging)
	return cmd
}

func (c *ctl) showDeadLetter() *cobra.Command {
	return c.command("show BRIDGE ID", "Show a dead letter with its payload",
		func(ctx context.Context, args []string) error {
			if _, err := strconv.ParseUint(args[1], 10, 64); err != nil {
				return exitf(statusUsage, "ID is %s; it must be one of the numbers that \"list\" shows",
					word(args[1]))
			}
			ids := api.IDList(args[1])
			page, err := get[api.Page[api.DeadLetter]](ctx, c, "/dead-letters", api.DeadLetterQuery{
				DeadLetterSelection: api.DeadLetterSelection{Bridge: args[0], IDs: ids},
				Payloads:            true,
			})
			switch {
			case err != nil:
				return err
			case len(page.Items) == 0:
				return exitf(statusNotFound, "the bridge %s has no dead letter %s; it may have been "+
					"delivered or discarded", word(args[0]), args[1])
			case c.json:
				return c.writeJSON(page.Items[0])
			}
			return c.writeDeadLetter(&page.Items[0])
		})
}

func (c *ctl) writeDeadLetter(l *api.DeadLetter) error {
	t := c.table("")
	t.row("Reason", escaped(l.Reason))
	t.row("Dead-lettered", moment(l.SetAsideAt))
	t.row("Arrived", moment(l.ArrivedAt))
	t.row("Message ID", word(l.MessageID))
	t.row("Topic", word(l.Topic))
	t.row("QoS", l.QoS)
	for _, row := range [][2]string{
		{"Rule", l.Rule},
		{"Publisher", l.Publisher},
		{"User", l.User},
		{"Content type", l.ContentType},
		{"Response topic", l.ResponseTopic},
	} {
		if row[1] != "" {
			t.row(row[0], word(row[1]))
		}
	}
	for _, u := range l.UserProperties {
		t.row("User property", word(u.Name)+": "+word(u.Value))
	}
	t.row("Size", size(l.Size))
	t.row("Payload", preview(l.Payload, math.MaxInt))
	return t.flush()
}

// changeDeadLetters returns a command that selects dead letters, and calls change with them.
func (c *ctl) changeDeadLetters(name, short string,
	change func(context.Context, api.DeadLetterRequest) error,
) *cobra.Command {
	var r api.DeadLetterRequest
	cmd := c.command(name+" BRIDGE [IDS]", short, func(ctx context.Context, args []string) error {
		r.Bridge, r.IDs = args[0], api.IDList(args[1])
		if some := r.IDs != "" || r.Reason != "" || r.Rule != ""; some == r.All {
			return exitf(statusUsage, "give either --all, or some of --reason, --rule and IDs "+
				"such as 17,18")
		}
		return change(ctx, r)
	})
	cmd.Args = cobra.MatchAll(cmd.Args, func(_ *cobra.Command, args []string) error {
		if len(args) == 2 && args[1] == "" {
			return errors.New("IDS is empty; give some, or leave it out")
		}
		return nil
	})
	cmd.Flags().BoolVar(&r.All, "all", false, "all dead letters of the bridge")
	selectionFlags(cmd, &r.DeadLetterSelection)
	return cmd
}

func (c *ctl) resendDeadLetters() *cobra.Command {
	return c.changeDeadLetters("resend", "Send dead letters again; IDS are separated by commas",
		func(ctx context.Context, r api.DeadLetterRequest) error {
			n, err := call[api.Count](ctx, c, http.MethodPost, "/dead-letters/resend", r)
			if err != nil {
				return err
			}
			if n.Count == 0 {
				return c.noDeadLetter(r)
			}
			return c.done(n, "The bridge sends %s again. Each is kept until it is delivered.",
				counted(n.Count, "dead letter"))
		})
}

func (c *ctl) discardDeadLetters() *cobra.Command {
	cmd := c.changeDeadLetters("discard", "Discard dead letters; IDS are separated by commas",
		func(ctx context.Context, r api.DeadLetterRequest) error {
			found, err := get[api.DeadLetterCounts](ctx, c, "/dead-letters/count",
				r.DeadLetterSelection)
			if err != nil {
				return err
			}
			if found.Count == 0 {
				return c.noDeadLetter(r)
			}
			err = c.confirm(ctx, "discard %s of the bridge %s", counted(found.Count, "dead letter"),
				word(r.Bridge))
			if err != nil {
				return err
			}
			n, err := call[api.Count](ctx, c, http.MethodDelete, "/dead-letters", r)
			if err != nil {
				return err
			}
			return c.done(n, "Discarded %s.", counted(n.Count, "dead letter"))
		})
	cmd.Aliases = []string{"delete", "rm"}
	return cmd
}

// noDeadLetter reports that a request has selected none. That is an error unless it was for all.
func (c *ctl) noDeadLetter(r api.DeadLetterRequest) error {
	if r.All {
		return c.done(api.Count{}, "The bridge %s has no dead letters.", word(r.Bridge))
	}
	return exitf(statusNotFound, "no dead letter of the bridge %s matches; \"shoalctl dead-letters\" "+
		"shows the reasons", word(r.Bridge))
}

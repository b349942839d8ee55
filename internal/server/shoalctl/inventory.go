package shoalctl

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) listeners() *cobra.Command {
	return c.command("listeners", "List the listeners of all nodes, and when their certificates expire",
		func(ctx context.Context, _ []string) error {
			return listing[api.Listener]{
				"/listeners", nil, new(api.Paging), "listeners", "NODE LISTENER STATE EXPIRES SUBJECT",
				func(l api.Listener) []any {
					var first api.Certificate
					if len(l.Certificates) > 0 {
						first = slices.MinFunc(l.Certificates, func(a, b api.Certificate) int {
							return a.ExpiresAt.Compare(b.ExpiresAt)
						})
					}
					return []any{
						word(l.Node), word(cmp.Or(l.URL, l.Address)),
						flags(map[string]bool{"accepting": l.Accepting, "CLOSED": !l.Accepting}),
						moment(first.ExpiresAt), word(first.Subject),
					}
				},
			}.write(ctx, c)
		})
}

func (c *ctl) bridges() *cobra.Command {
	return c.command("bridges", "List the bridges of all nodes, with backlog, dead letters and problem",
		func(ctx context.Context, _ []string) error {
			return listing[api.Bridge]{
				"/bridges", nil, new(api.Paging), "bridges",
				"BRIDGE NODE STATE FOR QUEUED OUT IN OLDEST DEAD-LETTERS QUEUES LAST-ERROR",
				func(b api.Bridge) []any {
					oldest := "-"
					if b.Queued > 0 {
						oldest = span(b.OldestAge)
					}
					out := fmt.Sprint(b.Delivered)
					if b.Duplicates > 0 {
						out += fmt.Sprintf(" (%d duplicates)", b.Duplicates)
					}
					return []any{
						word(b.Name), word(b.Node), b.State, since(b.Since), b.Queued, out,
						b.Published, oldest, b.DeadLetters, bridgeQueues(&b), bridgeError(&b),
					}
				},
			}.write(ctx, c)
		})
}

// bridgeQueues describes the queues of a bridge, unless the other columns say it all.
func bridgeQueues(b *api.Bridge) string {
	var list []string
	for _, q := range b.Queues {
		if len(b.Queues) == 1 && q.Dropped == 0 && q.Replaced == 0 {
			break
		}
		text := fmt.Sprintf("%s: %d", word(cmp.Or(q.Name, "main")), q.Queued)
		if q.Queued > 0 {
			text += ", oldest " + span(q.OldestAge)
		}
		if q.Dropped > 0 {
			text += fmt.Sprintf(", %d dropped", q.Dropped)
		}
		if q.Replaced > 0 {
			text += fmt.Sprintf(", %d replaced", q.Replaced)
		}
		list = append(list, text)
	}
	return cmp.Or(strings.Join(list, "; "), "-")
}

// bridgeError returns the present problem of a bridge, or else its last warning, which may be over.
func bridgeError(b *api.Bridge) string {
	switch {
	case b.Problem != "":
		return "FAILING for " + since(b.ProblemSince) + ": " + sentence(b.Problem)
	case b.LastError != "":
		return since(b.LastErrorAt) + " ago: " + sentence(b.LastError)
	}
	return "-"
}

func (c *ctl) settings() *cobra.Command {
	return c.command("settings [NODE]", "List the settings that are in force on a node, without secrets",
		func(ctx context.Context, args []string) error {
			return listing[api.Setting]{
				"/settings",
				api.SettingsQuery{Node: args[0]},
				new(api.Paging), "settings",
				"KEY VALUE FROM", func(s api.Setting) []any {
					from := sentence(cmp.Or(s.Origin, "default"))
					if s.NeedsRestart {
						from += "; A NEW VALUE NEEDS A RESTART"
					}
					return []any{word(s.Key), word(s.Value), from}
				},
			}.write(ctx, c)
		})
}
